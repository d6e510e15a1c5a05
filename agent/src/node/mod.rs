//! Access to this machine: its hardware, its files, its programs and its kernel.

pub(crate) mod child;
pub(crate) mod clock;
pub(crate) mod drbd;
pub(crate) mod file;
pub(crate) mod fstab;
pub mod hardware;
pub(crate) mod iscsi;
pub(crate) mod kernel_log;
pub mod kexec;
pub(crate) mod mountinfo;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod text;
pub(crate) mod unit_name;
pub mod watched;
