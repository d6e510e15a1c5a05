//! DRBD's primary under `fencing resource-and-stonith`, and its handler (`conn_try_outdate_peer` in `drbd_nl.c`).

use super::{Answer, CopyShortcut, CopyWorld, Link, World};

/// A primary that has only waited sends its writes again. One that was alone stays so until the peer is complete: if the link breaks
/// meanwhile, DRBD calls no handler.
pub(super) fn reconnect(world: &mut World) {
    world.node.link = if world.node.is_alone { Link::Resynchronizing } else { Link::InSync };
}

pub(super) fn receive_request(spec: CopyWorld, world: &mut World, cut: u8) {
    if world.log.permit_write_alone() || spec.takes(CopyShortcut::PermitsDuringFailover) {
        world.answer = Some(Answer::WriteAlone(cut));
    }
}

/// DRBD ignores a handler's result if it has connected since the call.
pub(super) fn end_handler(world: &mut World, cut: u8) {
    world.node.is_alone |= world.node.link == Link::Broken && cut == world.cuts;
}
