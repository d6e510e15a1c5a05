//! Creates, checks and restores a member's directory.

pub mod backup;
pub mod init;
pub mod inspect;
pub mod invitation;
pub mod ownership;
pub mod recovery;
pub mod rotate_ca;
pub mod service;
