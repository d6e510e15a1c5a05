//! Access to this machine: its hardware, its files and its kernel.

pub(crate) mod file;
pub mod hardware;
pub mod kexec;
pub mod watched;
