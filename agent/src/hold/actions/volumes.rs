//! Connects, checks and mounts a volume, and undoes that. Never formats or unmounts lazily.

use super::{Performed, TaskContext, done, node_fault};
use crate::hold::context::NodeContext;
use crate::hold::probes::Probed;
use crate::hold::storage::{self, StorageError, StorageFault, StorageTarget};
use crate::hold::system::mounts::{self, MountTable};
use crate::hold::system::systemd::{self, MountProgress, SystemdError};
use crate::hold::system::{volume_links, volume_users};
use crate::hold::{admission, run_dir};
use holder::{ActionError, Outcome, VolumeConnection};
use std::path::Path;
use std::time::Duration;
use vocabulary::{HolderRequest, Mount, MountPath, ServiceMount};

/// How long to wait for a mount before checking that the leader's order is still current.
const MOUNT_WAIT: Duration = Duration::from_secs(2);

impl From<StorageError> for ActionError {
    fn from(error: StorageError) -> ActionError {
        let text = error.to_string();
        match error.fault() {
            StorageFault::Volume => ActionError::Volume(text),
            StorageFault::Unreachable => ActionError::Unreachable(text),
            StorageFault::Node if matches!(error, StorageError::InUse(_)) => ActionError::InUse(text),
            StorageFault::Node => ActionError::Node(text),
        }
    }
}

pub(super) fn locate(
    context: &TaskContext,
    wanted: &ServiceMount,
    recorded: Option<StorageTarget>,
    was_connected: bool,
) -> Performed {
    let target = match (context.node.locations.ask(wanted, HolderRequest::Connect), recorded) {
        (Ok(target), Some(recorded)) if !target.volume.is_same_as(&recorded.volume) => {
            disconnect_unprobed(context, &wanted.mount.path, &recorded)?;
            target
        }
        (Ok(target), _) => target,
        // A repair must work without a leader.
        (Err(_), Some(recorded)) if was_connected => recorded,
        // The leader's answer would be the same for every node.
        (Err(error), _) => return Err(ActionError::Volume(error)),
    };
    Ok(Outcome::VolumeLocated(target))
}

pub(super) fn connect(target: &StorageTarget) -> Performed {
    let source = storage::connect(target)?;
    let wwid = storage::wwid(&source);
    // That fails only if the device has gone again.
    let connection = mounts::connection(source).map_err(ActionError::Unreachable)?;
    Ok(Outcome::Connected(VolumeConnection { wwid, ..connection }))
}

pub(super) fn activate(context: &TaskContext, mount: &Mount) -> Performed {
    let volume =
        mount.lv.as_ref().ok_or_else(|| node_fault(format!("{} has no logical volume", mount.path)))?;

    // LVM reads every disk that it is shown, and a neighbour's may hang or have a group of the same name.
    let own = context.node.footprint_of(&context.instance).map(|it| it.mounts).unwrap_or_default();
    let devices = volume_links::devices_of(own.iter().map(|it| &it.mount.path).filter(|it| it.is_link()));

    let source = storage::activate(volume, &devices)?;
    Ok(Outcome::Connected(mounts::connection(source).map_err(node_fault)?))
}

pub(super) fn check(mount: &Mount, connection: &VolumeConnection) -> Performed {
    match mount.path.is_link() {
        true => storage::prepare_link(&connection.source)?,
        false => storage::check(&connection.source, mount)?,
    }
    Ok(Outcome::Done)
}

pub(super) fn permit(
    node: &NodeContext,
    path: &MountPath,
    connection: &VolumeConnection,
) -> Result<(), String> {
    if path.is_link() {
        return Ok(());
    }

    let unit = mounts::unit_name(path);
    if connection.source.is_block {
        run_dir::link_device(&node.run_dir, &unit, &connection.source.what)?;
    }
    run_dir::permit(&node.run_dir, &unit)
}

pub(super) fn mount(
    node: &NodeContext,
    Mount { volume, path, .. }: &Mount,
    connection: &VolumeConnection,
) -> Performed {
    if path.is_link() {
        return done(volume_links::create(path, connection));
    }

    // Check for symbolic links only now, because the path may lead through a volume that is mounted above it.
    if let Some(refusal) = admission::symlink_on_the_way(path) {
        return Err(ActionError::Node(refusal));
    }
    permit(node, path, connection).map_err(node_fault)?;

    let unit = mounts::unit_name(path);
    match systemd::start_mount(&unit, MOUNT_WAIT) {
        Ok(MountProgress::Mounted) => Ok(Outcome::Done),
        Ok(MountProgress::Pending) => Ok(Outcome::Pending),
        Err(SystemdError::StartFailed { .. }) => {
            let why = format!("cannot mount volume {volume} at {path}; see `journalctl -u '{unit}'`");
            if !connection.source.is_block {
                // An NFS server may refuse this node alone.
                return Err(ActionError::Node(why));
            }
            // The device has passed its check here. If it can still be read, the fault is in the file system or in the mount's options.
            Err(storage::unless_unreadable(Path::new(&connection.source.what), ActionError::Volume(why)))
        }
        Err(error) => Err(node_fault(error)),
    }
}

pub(super) fn unmount(context: &TaskContext, path: &MountPath) -> Result<(), String> {
    if path.is_link() {
        return volume_links::remove(path);
    }

    let (node, unit) = (&context.node, mounts::unit_name(path));
    run_dir::revoke(&node.run_dir, &unit)?;

    // The copies go first, because only our own mount shows which they are.
    volume_users::unmount_copies(path, &context.neighbours())?;

    let stopped =
        node.probes.pauses.while_paused(&Probed::FileSystem(path.clone()), || systemd::stop_mount(&unit));
    if MountTable::read()?.at(path, None).is_some() {
        return Err(format!(
            "cannot unmount {path}; end what still uses it (`fuser -vm {path}`), or see `journalctl -u '{unit}'`"
        ));
    }
    stopped.map_err(|error| error.to_string())
}

pub(super) fn disconnect(context: &TaskContext, path: &MountPath, target: &StorageTarget) -> Performed {
    run_dir::revoke(&context.node.run_dir, &mounts::unit_name(path)).map_err(node_fault)?;
    done(disconnect_unprobed(context, path, target))
}

fn disconnect_unprobed(
    context: &TaskContext,
    path: &MountPath,
    target: &StorageTarget,
) -> Result<(), StorageError> {
    let node = &context.node;
    let neighbours = node.volumes_beside(&context.instance);

    node.probes.pauses.while_paused(&Probed::Device(path.clone()), || {
        if path.is_link() {
            storage::free_linked(target)?;
        }
        storage::disconnect_unless(target, &neighbours, || false)
    })
}
