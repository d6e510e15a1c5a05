//! One module for each kind of provider.

mod agent;
mod boot;
pub mod ceph;
mod exec;
mod iscsi;
mod netconf;
pub(crate) mod openstack;
mod ovsdb;
pub mod rack;
mod shared;

pub(crate) const KINDS: &[crate::kind::Kind] = &[
    agent::KIND,
    boot::KIND,
    ceph::KIND,
    shared::DRBD,
    exec::KIND,
    iscsi::KIND,
    netconf::KIND,
    openstack::KIND,
    ovsdb::KIND,
    rack::KIND,
    shared::KIND,
];
