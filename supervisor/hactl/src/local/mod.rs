//! Files on the operator's machine.

pub(crate) mod archive;
pub(crate) mod clouds_yaml;
pub(crate) mod context;
