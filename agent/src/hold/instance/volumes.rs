//! Connects, checks and mounts an instance's volumes, and undoes that. Never formats, unmounts lazily or kills processes.

use super::HeldInstance;
use crate::hold::client::{Client, LoginRequest};
use crate::hold::reconciler::NodeContext;
use crate::hold::record::{HoldStage, TakenVolume, is_same_mount};
use crate::hold::storage::{self, StorageTarget, VolumeLocation};
use crate::hold::system::mounts::{self, MountState, MountTable};
use crate::hold::system::systemd::{self, Activity};
use crate::hold::task::Task;
use crate::hold::{admission, log_line};
use std::fs::File;
use std::io::ErrorKind;
use std::time::Duration;
use vocabulary::{
    HolderRequest, MountPath, ServiceMount, ServiceState, SharedVolume, StorageLogin, VolumeSource,
};

/// How long to wait for a mount before checking that the leader's order is still current.
const MOUNT_WAIT: Duration = Duration::from_secs(2);
/// Timeout for probing the mounts. A file system that takes longer is waiting for its storage, and has not failed.
const PROBE_WAIT: Duration = Duration::from_secs(5);

pub(crate) fn target(
    client: &Client,
    wanted: &ServiceMount,
    request: LoginRequest,
) -> Result<StorageTarget, String> {
    let (volume, chap) = match &wanted.source {
        VolumeSource::Shared(volume) => (VolumeLocation::Shared(volume.clone()), None),
        VolumeSource::Provider => match client.login(&wanted.volume(), request)? {
            StorageLogin::Iscsi(login) => {
                let volume = SharedVolume { url: Some(login.address.parse()?), wwid: None };
                (VolumeLocation::Shared(volume), login.chap)
            }
            StorageLogin::Rbd(login) => (VolumeLocation::Rbd(login.into()), None),
        },
    };
    Ok(StorageTarget { volume, chap, partition: wanted.mount.partition })
}

impl HeldInstance {
    fn volume(&mut self, wanted: &ServiceMount) -> Option<&mut TakenVolume> {
        self.record.volumes.iter_mut().find(|it| is_same_mount(&it.wanted, wanted))
    }

    fn mount_state(&mut self, table: &MountTable, wanted: &ServiceMount) -> MountState {
        table.at(&wanted.mount.path, self.volume(wanted).and_then(|it| it.connection.as_ref()))
    }

    /// Connects the volumes that are not mounted, and returns their mounts. Adopts volumes that are already mounted.
    pub(crate) fn connect_volumes(&mut self, node: &NodeContext) -> Result<Vec<ServiceMount>, String> {
        let (table, mut missing) = (MountTable::read()?, vec![]);
        for wanted in self.record.service.mounts.clone() {
            let (volume, path) = (&wanted.mount.volume, &wanted.mount.path);
            if self.mount_state(&table, &wanted) == MountState::Volume {
                continue;
            }
            if self.record.stage == HoldStage::Holding {
                let reason = format!("volume {volume} is no longer mounted at {path}");
                self.may_repair(node, &reason)?;
                self.record.trouble.get_or_insert(ServiceState::Restarting { why: reason });
            }
            self.connect(node, &wanted)?;
            match self.mount_state(&MountTable::read()?, &wanted) {
                MountState::Volume => log_line(format_args!("volume {volume} is already mounted at {path}")),
                MountState::Nothing => missing.push(wanted),
                MountState::Other { source, .. } => {
                    return Err(format!(
                        "{source} is mounted at {path}, in place of volume {volume}; run `umount {path}`"
                    ));
                }
            }
        }
        Ok(missing)
    }

    fn connect(&mut self, node: &NodeContext, wanted: &ServiceMount) -> Result<(), String> {
        self.may_take(node)?;
        // Request the target again, because the record has no login secret. If that fails, fall back to the recorded target, because a
        // repair must work without a leader.
        let target = match (target(&node.client, wanted, HolderRequest::Connect), self.volume(wanted)) {
            (Ok(target), Some(taken)) if target.volume.is_same_as(&taken.target.volume) => target,
            (Ok(target), Some(taken)) => storage::disconnect(&taken.target).map(|()| target)?,
            (Err(_), Some(taken)) if taken.connection.is_some() => taken.target.clone(),
            (target, _) => target?,
        };
        match self.volume(wanted) {
            Some(taken) => taken.target = target.clone(),
            None => {
                let (wanted, target) = (wanted.clone(), target.clone());
                self.record.volumes.push(TakenVolume { wanted, target, connection: None, warnings: vec![] });
            }
        }
        self.commit(node)?;
        let connection = mounts::connection(storage::connect(&target)?)?;
        if let Some(taken) = self.volume(wanted) {
            taken.connection = Some(connection);
        }
        self.commit(node)
    }

    pub(crate) fn mount(&mut self, node: &NodeContext, wanted: &ServiceMount) -> Result<(), String> {
        let (volume, path) = (&wanted.mount.volume, &wanted.mount.path);
        let unit = mounts::unit_name(path);
        self.may_take(node)?;
        if let Some(TakenVolume { connection: Some(connection), warnings, .. }) = self.volume(wanted) {
            storage::check(&connection.source, &wanted.mount)?;
            *warnings = storage::warnings(&connection.source, &wanted.mount);
        }
        // Check for symbolic links only now, because the path may lead through a volume that is mounted above it.
        admission::symlink_on_the_way(path).map_or(Ok(()), Err)?;
        self.permit_mount(node, wanted)?;
        loop {
            self.may_take(node)?;
            let Err(error) = systemd::start(&unit, MOUNT_WAIT) else { break };
            let Some(state) = systemd::show([unit.as_str()])?.pop() else { return Err(error) };
            if !matches!(state.activity(), Activity::Active | Activity::Activating) {
                systemd::reset_if_failed(&state)?;
                return Err(format!("cannot mount volume {volume} at {path}; see `journalctl -u '{unit}'`"));
            }
        }
        match self.mount_state(&MountTable::read()?, wanted) {
            MountState::Volume => Ok(()),
            MountState::Nothing | MountState::Other { .. } => Err(format!(
                "systemd has mounted {path}, but the holder does not see volume {volume} there; check `findmnt {path}`, and that \
                 the holder has no mount namespace of its own"
            )),
        }
    }

    pub(crate) fn permit_mount(&mut self, node: &NodeContext, wanted: &ServiceMount) -> Result<(), String> {
        let unit = mounts::unit_name(&wanted.mount.path);
        let connection = self.volume(wanted).and_then(|it| it.connection.as_ref());
        if let Some(connection) = connection.filter(|it| it.source.is_block) {
            node.run_dir.link_device(&unit, &connection.source.what)?;
        }
        node.run_dir.permit(&unit)
    }

    /// Finds a failed file system by syncing each mount. A file system that has aborted, as after a long storage outage, refuses to sync,
    /// and recovers only by being mounted again.
    pub(crate) fn find_failed_mount(&self, node: &NodeContext) -> Option<String> {
        let paths = Vec::from_iter(self.record.volumes.iter().map(|it| it.wanted.mount.path.clone()));
        let failure = |path: &MountPath| {
            let error = File::open(path.as_str()).and_then(|directory| directory.sync_all()).err()?;
            // Ignore "permission denied": root may have no access to an NFS share.
            (error.kind() != ErrorKind::PermissionDenied)
                .then(|| format!("the file system at {path} has failed: {error}"))
        };
        let probe = Task::start(&node.exchange, "mounts", move || paths.iter().find_map(failure));
        Task::finish_within(&mut Some(probe), PROBE_WAIT)?
    }

    /// Unmounts the volumes, but leaves them connected.
    pub(crate) fn unmount_volumes(&self, node: &NodeContext) -> Result<(), String> {
        unmount_all(node, self.record.volumes.iter())
    }

    pub(crate) fn drop_surplus_volumes(&mut self, node: &NodeContext) -> Result<(), String> {
        let surplus = self.record.surplus_volumes();
        if surplus.is_empty() {
            return Ok(());
        }
        let table = MountTable::read()?;
        let is_mounted = |it: &TakenVolume| match table.at(&it.wanted.mount.path, it.connection.as_ref()) {
            MountState::Volume => true,
            MountState::Other { hides_volume, .. } => hides_volume,
            MountState::Nothing => false,
        };
        if surplus.iter().filter_map(|at| self.record.volumes.get(*at)).any(is_mounted) {
            self.stop_all_units(node)?;
        }
        unmount_all(node, surplus.iter().filter_map(|at| self.record.volumes.get(*at)))?;
        for at in surplus.into_iter().rev() {
            let Some(taken) = self.record.volumes.get(at) else { continue };
            storage::disconnect(&taken.target)?;
            self.record.volumes.remove(at);
            self.commit(node)?;
        }
        Ok(())
    }
}

fn unmount_all<'a>(node: &NodeContext, volumes: impl Iterator<Item = &'a TakenVolume>) -> Result<(), String> {
    let mut inner_first = Vec::from_iter(volumes);
    inner_first.sort_by(|a, b| b.wanted.mount.path.cmp(&a.wanted.mount.path));
    inner_first.into_iter().try_for_each(|it| unmount(node, it))
}

fn unmount(node: &NodeContext, taken: &TakenVolume) -> Result<(), String> {
    let path: &MountPath = &taken.wanted.mount.path;
    let unit = mounts::unit_name(path);
    let found = || MountTable::read().map(|table| table.at(path, taken.connection.as_ref()));
    node.run_dir.revoke(&unit)?;
    match found()? {
        MountState::Other { hides_volume: false, .. } => return Ok(()),
        MountState::Other { source, .. } => {
            return Err(format!("{source} is mounted over {path}; run `umount {path}`"));
        }
        // Stop the mount unit even if nothing is mounted: a mount may still be under way.
        MountState::Nothing | MountState::Volume => {}
    }
    let stopped = systemd::stop(&unit);
    if found()? != MountState::Nothing {
        return Err(format!(
            "cannot unmount {path}; end what still uses it (`fuser -vm {path}`), or see `journalctl -u '{unit}'`"
        ));
    }
    stopped
}
