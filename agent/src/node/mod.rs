//! Access to this machine: its hardware, its watched files and its kernel.

pub mod hardware;
pub mod kexec;
pub mod watched;
