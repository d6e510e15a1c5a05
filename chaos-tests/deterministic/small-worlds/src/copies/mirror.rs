//! The disk guard and its mirror (`agent/src/disk/rules.rs`). The simulator runs the guard's own code.

use super::{CopyShortcut, CopyWorld, Link, Reading, Version, World};
use policies::{CopyStage, Mirror};
use std::hash::{Hash, Hasher};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage(pub(super) CopyStage);

impl Hash for Stage {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(&self.0).hash(state);
    }
}

pub(super) fn reconnect(world: &mut World) {
    world.node.link = match (world.node.is_alone, world.copy_lacks_writes) {
        (true, _) => Link::Unused,
        (false, true) => Link::Resynchronizing,
        (false, false) => Link::InSync,
    };
}

pub(super) fn receive_report(spec: CopyWorld, world: &mut World, reading: Reading, version: Version) {
    let mirror = match reading.link {
        Link::InSync => Mirror::InSync,
        Link::Broken if reading.is_alone => Mirror::Detached,
        Link::Broken => Mirror::Stalled,
        Link::Unused => Mirror::Ready,
        Link::Resynchronizing => Mirror::Copying { percent: 0 },
    };
    world.log.report_mirror(mirror, version);

    let is_permitted = mirror == Mirror::Stalled && world.log.has_failover();
    if is_permitted && spec.takes(CopyShortcut::PermitsDuringFailover) {
        detach(&mut world.node);
    }
}

pub(super) fn obey(world: &mut World, Stage(stage): Stage, version: Version) {
    world.heard_version = version;

    match (stage, world.node.link) {
        (CopyStage::Apart, _) => detach(&mut world.node),
        (CopyStage::Copying, Link::Unused) => {
            world.node = Reading { link: Link::Resynchronizing, is_alone: false };
        }
        (CopyStage::Copying | CopyStage::Whole, _) => {}
    }
}

fn detach(node: &mut Reading) {
    node.is_alone = true;
    if node.link != Link::Broken {
        node.link = Link::Unused;
    }
}
