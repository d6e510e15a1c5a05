//! The decisions of a node's holder process.

mod unit;

pub use unit::{Activity, LastStop, UnitReading};
