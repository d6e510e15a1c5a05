//! Reverts a Cinder volume to a snapshot.
//!
//! Cinder reverts only to the newest snapshot, and only at the same size (`revert` in cinder/api/v3/volumes.py). It leaves no trace of the
//! revert, so we record the revert in the volume's metadata. The record includes the fencing token, so that an earlier restore is not
//! mistaken for a later one.

use super::*;

/// Key in a volume's metadata that records the last revert, as `SNAPSHOT TOKEN`.
const REVERTED: &str = "ha_reverted";

/// The fencing token of the last request to revert the volume to this snapshot.
fn revert_token(volume: &Volume, name: SnapshotName) -> Option<LogIndex> {
    let token = volume.metadata.get(REVERTED)?.strip_prefix(&format!("{name} "))?;
    token.parse().ok().map(LogIndex)
}

/// True for the rescue snapshot that Cinder takes before a revert, and keeps if the revert fails (`_create_backup_snapshot` in
/// cinder/volume/manager.py).
fn is_rescue(snapshot: &Snapshot) -> bool {
    snapshot.name == Some(format!("[revert] volume {} backup snapshot", snapshot.volume_id))
}

/// Advice for the operator if the volume's status is `error`.
fn failure(volume: &Volume, all: &[Snapshot]) -> Option<String> {
    let next = match all.iter().find(|it| is_rescue(it)) {
        Some(Snapshot { id, .. }) => {
            format!(
                "a restore has failed, and Cinder keeps the data from before it in snapshot {id}; check Cinder's log"
            )
        }
        None => "check Cinder's log".to_owned(),
    };
    (volume.status == VolumeState::Error).then(|| {
        format!(
            "its status is error: {next}, then have an administrator reset the status of volume {}",
            volume.id
        )
    })
}

/// The snapshot, unless Cinder would refuse to revert to it.
fn revertible<'a>(volume: &Volume, all: &'a [Snapshot], name: SnapshotName) -> Result<&'a Snapshot, String> {
    if let Some(reason) = failure(volume, all) {
        return Err(reason);
    }
    if let VolumeState::Other(status) = &volume.status {
        return Err(format!("its status is {status:?}; try again when it is available or in-use"));
    }
    let wanted = all.iter().find(|it| it.name == Some(name.to_string()));
    let wanted = wanted.ok_or_else(|| format!("it has no snapshot {name}"))?;
    // Check the snapshot here first. Cinder checks it only after setting the volume to `reverting`, and does not reset that status when it
    // refuses (`revert_to_snapshot` in cinder/volume/api.py).
    let is_reverting = volume.status == VolumeState::Reverting;
    let unusable = match &wanted.status {
        SnapshotState::Available => None,
        SnapshotState::Other(status) if status == "restoring" && is_reverting => None,
        SnapshotState::Other(status) => Some(status.as_str()),
        SnapshotState::Creating => Some("creating"),
        SnapshotState::Deleting => Some("deleting"),
        SnapshotState::Error => Some("error"),
    };
    if let Some(status) = unusable {
        return Err(format!(
            "snapshot {name} has the status {status:?}, and Cinder restores only an available one; check `openstack volume snapshot show {}`",
            wanted.id
        ));
    }
    let newer = || all.iter().filter(|it| it.id != wanted.id && it.created_at >= wanted.created_at);
    // Ignore newer snapshots during a revert, when Cinder's own rescue snapshot is the newest.
    if !is_reverting && newer().next().is_some() {
        let ids = Vec::from_iter(newer().map(|it| it.id.to_string())).join(" ");
        let rescue = newer().find(|it| is_rescue(it)).map_or(String::new(), |Snapshot { id, .. }| {
            format!("Cinder keeps the data from before an earlier restore in snapshot {id}, so save what you need from it first. ")
        });
        return Err(format!(
            "{rescue}Cinder restores only the newest snapshot; to give up the later ones, run `openstack volume snapshot delete {ids}`"
        ));
    }
    if wanted.size != volume.size {
        return Err(format!("it was extended after {name}, so Cinder cannot restore that"));
    }
    Ok(wanted)
}

impl Openstack {
    async fn with_snapshots(
        &self,
        volume: &str,
        deadline: Instant,
    ) -> Result<(Volume, Vec<Snapshot>), ProviderError> {
        let (volumes, id) = (self.cloud.volumes(), id(volume)?);
        Ok(tokio::try_join!(volumes.volume(&id, deadline), volumes.snapshots(&id, deadline))?)
    }

    pub(super) async fn is_reverted(
        &self,
        desired: Change<'_>,
        volume: &str,
        name: SnapshotName,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let (volume, all) = self.with_snapshots(volume, deadline).await?;
        if let Some(reason) = failure(&volume, &all) {
            return Ok(ProviderReading::failed(reason));
        }
        revertible(&volume, &all, name).map_err(|reason| refused(desired, reason))?;
        Ok(match (&volume.status, revert_token(&volume, name)) {
            (VolumeState::Available, Some(token)) => {
                ProviderReading::new(true, format!("as in {name}")).with_token(token)
            }
            (status, _) => ProviderReading::new(false, format!("{status:?}, not restored")),
        })
    }

    pub(super) async fn revert(
        &self,
        desired: Change<'_>,
        volume: &str,
        (name, token): (SnapshotName, LogIndex),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        self.ensure_unattached(desired, volume, deadline).await.map_err(unsent(desired))?;
        let (volume, all) = self.with_snapshots(volume, deadline).await.map_err(unsent(desired))?;
        let snapshot = revertible(&volume, &all, name).map_err(|reason| refused(desired, reason))?;
        let (volumes, before) = (self.cloud.volumes(), revert_token(&volume, name));
        // A large volume takes longer than one attempt, so do not restart a revert of ours that is in progress.
        if volume.status != VolumeState::Reverting || before.is_none() {
            volumes.revert(snapshot, permit, deadline).await?;
        }
        let note = format!("{name} {}", before.map_or(token, |before| before.max(token)).0);
        Ok(volumes.set_metadata(&volume.id, (REVERTED, &note), permit, deadline).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOLUME: &str = "33333333-3333-4333-8333-333333333333";

    /// Why `ha-b12` cannot be restored. `rescue` is whether Cinder's own rescue snapshot also exists.
    fn refusal(volume: &str, snapshot: &str, rescue: bool) -> Option<String> {
        let volume = serde_json::from_value(json!({ "id": VOLUME, "status": volume, "size": 1 })).unwrap();
        let named = [
            ("ha-b12".to_owned(), snapshot),
            (format!("[revert] volume {VOLUME} backup snapshot"), "available"),
        ];
        let all = named.iter().take(1 + usize::from(rescue)).enumerate().map(|(at, (name, status))| {
            json!({ "id": format!("55555555-5555-4555-8555-55555555555{at}"), "volume_id": VOLUME, "name": name,
                    "status": status, "size": 1, "created_at": format!("2026-01-1{at}") })
        });
        let all: Vec<Snapshot> = serde_json::from_value(all.collect()).unwrap();
        revertible(&volume, &all, SnapshotName::Backup(vocabulary::BackupId(12))).err()
    }

    #[test]
    fn only_an_available_snapshot_is_restored() {
        assert_eq!(refusal("in-use", "available", false), None);
        assert_eq!(refusal("reverting", "restoring", true), None);
        for status in ["backing-up", "error", "creating", "deleting", "error_deleting", "restoring"] {
            let reason = refusal("in-use", status, false).unwrap();
            assert!(reason.contains(&format!("has the status {status:?}")), "{reason}");
        }
        assert!(refusal("maintenance", "available", false).unwrap().contains("maintenance"));
    }

    #[test]
    fn a_failed_restore_is_named_with_its_rescue_snapshot() {
        let reason = refusal("error", "available", true).unwrap();
        assert!(
            reason.contains("status is error")
                && reason.contains("555555555551")
                && !reason.contains("delete"),
            "{reason}"
        );
        assert!(refusal("error", "available", false).unwrap().contains("status is error"));
        let after_reset = refusal("available", "available", true).unwrap();
        assert!(after_reset.contains("save what you need from it first"), "{after_reset}");
    }
}
