//! Puts a Cinder volume back to a snapshot.
//!
//! Cinder reverts only to the newest snapshot, and only at the same size (`revert` in cinder/api/v3/volumes.py). Afterwards nothing
//! shows that it has, so we note it in the volume's metadata, with the token: an earlier restore's note proves nothing to a later one.

use super::*;

/// In a volume's metadata: `SNAPSHOT TOKEN`.
const REVERTED: &str = "ha_reverted";

/// The token with which the volume was last asked to go back to this snapshot.
fn noted(volume: &Volume, name: SnapshotName) -> Option<LogIndex> {
    let token = volume.metadata.get(REVERTED)?.strip_prefix(&format!("{name} "))?;
    token.parse().ok().map(LogIndex)
}

impl Openstack {
    /// The volume and the snapshot, unless Cinder would refuse it.
    async fn revertible(
        &self,
        wish: &Wish,
        volume: &str,
        name: SnapshotName,
        deadline: Instant,
    ) -> Result<(Volume, Snapshot), ProviderError> {
        let (volumes, id) = (self.cloud.volumes(), id(volume)?);
        let (volume, all) =
            tokio::try_join!(volumes.volume(&id, deadline), volumes.snapshots(&id, deadline))?;
        let wanted = all.iter().find(|it| it.name == Some(name.to_string()));
        let wanted = wanted.ok_or_else(|| refused(wish, format!("it has no snapshot {name}")))?;
        let newer = all.iter().filter(|it| it.id != wanted.id && it.created_at >= wanted.created_at);
        let newer = Vec::from_iter(newer.map(|it| it.id.to_string()));
        // Cinder keeps a snapshot of its own while it reverts.
        if !newer.is_empty() && volume.status != VolumeState::Reverting {
            let newer = newer.join(" ");
            let why = format!(
                "Cinder restores only the newest snapshot; to give up the later ones, run `openstack volume snapshot delete {newer}`"
            );
            return Err(refused(wish, why));
        }
        if wanted.size != volume.size {
            return Err(refused(
                wish,
                format!("it was extended after {name}, so Cinder cannot restore that"),
            ));
        }
        Ok((volume, wanted.clone()))
    }

    pub(super) async fn is_reverted(
        &self,
        wish: &Wish,
        volume: &str,
        name: SnapshotName,
        deadline: Instant,
    ) -> Result<State, ProviderError> {
        let (volume, _) = self.revertible(wish, volume, name, deadline).await?;
        Ok(match (&volume.status, noted(&volume, name)) {
            (VolumeState::Available, Some(token)) => {
                State::new(true, format!("as in {name}")).with_token(token)
            }
            (VolumeState::Error, _) => State::failed("its status is error; check Cinder's log".to_owned()),
            (status, _) => State::new(false, format!("{status:?}, not restored")),
        })
    }

    pub(super) async fn revert(
        &self,
        wish: &Wish,
        volume: &str,
        (name, token): (SnapshotName, LogIndex),
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        self.ensure_unattached(wish, volume, deadline).await.map_err(unsent(wish))?;
        let (volume, snapshot) = self.revertible(wish, volume, name, deadline).await.map_err(unsent(wish))?;
        let (volumes, before) = (self.cloud.volumes(), noted(&volume, name));
        // A large volume takes longer than one try may wait.
        if volume.status != VolumeState::Reverting || before.is_none() {
            volumes.revert(&snapshot, permit, deadline).await?;
        }
        let note = format!("{name} {}", before.map_or(token, |before| before.max(token)).0);
        Ok(volumes.note(&volume.id, (REVERTED, &note), permit, deadline).await?)
    }
}
