//! A seeded operator that sends every kind of order, at random moments, to the pure engine of one member.
//!
//! Features that work alone fail where they meet, in ways that nobody has written down. `docs/development/testing.md` says what is checked.

mod checks;
mod dice;
mod generate;
mod kind;
mod pairs;
#[cfg(test)]
mod patching;
mod play;
mod site;
mod world;

pub use checks::Violation;
pub use dice::Dice;
pub use generate::{GeneratedOrder, SiteInventory, draw};
pub use kind::Kind;
pub use pairs::OrderPairs;
pub use play::{SeedResult, Totals, play};
pub use site::Sites;

/// A name that this crate has made up.
fn name<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> T {
    text.parse().unwrap_or_else(|why| unreachable!("{text:?} is a valid name: {why}"))
}
