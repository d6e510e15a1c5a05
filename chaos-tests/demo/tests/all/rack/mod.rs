//! The emulated rack, and what its tests share: starting racks, waiting for conditions.

mod fence;
mod machines;
mod provider;

use demo::rack::world::Report;
use demo::rack::{Binaries, Description, Rack, RackSpec};
use policies::{NodeId, VolumeId};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use test_support::wait::comes_true;

/// Long enough for a loaded machine; a condition that comes true is seen at once.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn node(number: usize) -> NodeId {
    format!("node-{number}").parse().unwrap()
}

pub(crate) fn volume(number: usize) -> VolumeId {
    format!("vol-{number}").parse().unwrap()
}

pub(crate) fn spec(machines: usize, spares: usize) -> RackSpec {
    RackSpec { machines, spares, ..RackSpec::new("quick".parse().unwrap(), Vec::new()) }
}

pub(crate) fn rack_binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_rack"))
}

pub(crate) fn without_agent() -> Binaries {
    Binaries { rack: rack_binary().to_owned(), agent: None }
}

/// Starts a rack without agents; its directory lives as long as the second value.
pub(crate) async fn start(spec: &RackSpec) -> (Rack, TempDir) {
    start_with(spec, without_agent()).await
}

pub(crate) async fn start_with(spec: &RackSpec, binaries: Binaries) -> (Rack, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let description = Description::draw(spec).unwrap();
    let rack = Rack::start(description, dir.path(), binaries).await.unwrap();
    (rack, dir)
}

/// Waits until a condition holds, and says what was waited for if it never does.
pub(crate) async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    assert!(comes_true(PATIENCE, holds).await, "never came true: {what}");
}

/// The last value on a volume, and who wrote it.
pub(crate) fn last_write(report: &Report, number: usize) -> (u64, String) {
    let volume = volume(number);
    let report = report.volumes.iter().find(|report| report.volume == volume).unwrap();
    report.runs.last().map_or((0, String::new()), |run| (run.last, run.initiator.clone()))
}
