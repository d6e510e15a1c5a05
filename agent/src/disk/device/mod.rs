//! Block devices and the on-disk formats of the mirror.

pub(crate) mod iscsi;
pub(crate) mod layout;
pub(crate) mod local;
pub(crate) mod mapper;
pub(crate) mod mirror;
pub(crate) mod nbd;
pub(crate) mod stack;
pub(crate) mod superblock;
pub(crate) mod view;
