//! Files, documents and text formats.

pub mod address;
pub mod document;
pub mod files;
pub mod guid;
pub mod time;
pub mod variant;
