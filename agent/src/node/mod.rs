//! Access to this machine: its hardware, its files, its programs and its kernel.

pub(crate) mod child;
pub(crate) mod file;
pub mod hardware;
pub mod kexec;
pub mod watched;
