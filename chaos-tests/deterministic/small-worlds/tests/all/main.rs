//! The Makefile selects these tests by the name of their module.
#![allow(clippy::print_stdout, reason = "prints what it found")]

mod model_checking;
