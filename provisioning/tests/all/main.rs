//! All tests of this crate from outside, in one binary: linking takes longer than most of them.
//!
//! `real` starts other people's programs, which `.ci/tools` installs; `cargo test -p provisioning -- --skip real::` leaves it out.
//! `live` needs a whole cloud: `make test-openstack`. `ceph_cluster` needs Ceph: `make test-ceph`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

// Not below `live::`, which `make test-openstack` runs.
#[path = "live/ceph/mod.rs"]
mod ceph_cluster;
mod contract;
mod device;
mod inventory;
mod live;
// Not below `live::`: recording it takes another Ironic than the one that `make test-openstack` starts.
#[path = "live/older_ironic.rs"]
mod older_ironic;
mod real {
    mod ifmib;
    mod netconf;
    mod openvswitch;
    mod tgt;
}

use provisioning::{Backend, ClusterContext, ProviderError};
use std::time::Duration;
use test_support::AlwaysPermit;
use vocabulary::{Confirmation, Outcome, ProviderKind};

/// For what takes a moment; generous, for machines are shared.
const PATIENCE: Duration = Duration::from_secs(60);

/// Builds a back end whose sealed values all unseal to `secret`.
fn backend_with_secret(
    kind: &ProviderKind,
    secret: &[u8],
    context: ClusterContext<'_>,
) -> Result<Backend, ProviderError> {
    Backend::new(kind, &|_| Ok(secret.to_vec().into()), context)
}

fn is_done(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Done(Confirmation::ReadBack(_)))
}

/// What was read back when it was done.
#[track_caller]
fn done(outcome: Outcome) -> String {
    match outcome {
        Outcome::Done(Confirmation::ReadBack(reading)) => reading,
        other => panic!("{other:?}"),
    }
}
