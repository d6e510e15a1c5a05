//! One module for each kind of provider. [`Backend`](crate::Backend) selects among them.

pub mod agent;
pub(crate) mod boot;
pub(crate) mod exec;
pub(crate) mod iscsi;
pub(crate) mod openstack;
pub(crate) mod ovsdb;
pub mod rack;
pub(crate) mod shared;
