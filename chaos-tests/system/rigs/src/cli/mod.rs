//! The command lines of the programs in `bin/`. [`demo::cli`] says why each `main` stands here.

pub mod field;
pub mod lab;
pub mod openstack;
