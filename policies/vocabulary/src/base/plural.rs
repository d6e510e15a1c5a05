//! Singular and plural in messages.

use std::fmt::Display;

/// "1 node", "2 nodes". Only for nouns whose plural adds an `s`.
pub fn counted<N: Copy + Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    format!("{count} {noun}{}", if count == N::from(1) { "" } else { "s" })
}
