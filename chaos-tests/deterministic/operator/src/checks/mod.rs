//! The checkers. Each is named as its file, and a planted bug shows that it fires.
//!
//! `writers`, `restraint`, `neighbours` and `orders` watch all that happens. The others try something in a copy of the world.

pub(crate) mod advice;
pub(crate) mod neighbours;
pub(crate) mod orders;
pub(crate) mod promise;
pub(crate) mod restraint;
pub(crate) mod way_out;
pub(crate) mod writers;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    pub text: String,
}
