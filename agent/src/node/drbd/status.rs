//! Reads `drbdsetup events2 --now --statistics`, whose format DRBD 8.4 and 9 share (`print_notifications` in drbd-utils).
//!
//! A state that is not known here is an error, so that it proves nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use vocabulary::{DrbdResource, DrbdVolume, ReplicaDisk, ReplicaLink};

/// The steps in which progress is reported. Each step is an entry in the cluster's log.
const PERCENT_STEP: u64 = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status(BTreeMap<String, Resource>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resource {
    pub(crate) is_primary: bool,
    pub(crate) is_suspended: bool,
    /// Its connections. DRBD 8.4 lists none while it is `StandAlone`.
    pub(crate) peers: usize,
    /// The name of a peer that is meant to have no disk. Only DRBD 9 has those.
    pub(super) diskless_peer: Option<String>,
    is_seeking_peer: bool,
    pub(crate) devices: BTreeMap<u16, Device>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Device {
    pub(super) minor: u32,
    pub(crate) disk: ReplicaDisk,
    kib: u64,
    pub(crate) disk_io: DiskIo,
    /// Set while data is replicated.
    peer: Option<PeerDevice>,
}

/// The counters of a device's own disk. Those that DRBD does not show are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskIo {
    /// `lower-pending`. It also counts requests that DRBD holds back from the disk, as while its activity log is full.
    pub(crate) pending: u64,
    /// Changes with each completed read.
    pub(crate) reads: u64,
    /// Changes with each completed write, also of DRBD's metadata.
    pub(crate) writes: u64,
}

/// The counters of a device's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerIo {
    /// The requests that the peer has not answered.
    pub(crate) pending: u64,
    /// Changes with all data that is sent or received.
    pub(crate) traffic: u64,
    /// Neither a resynchronization nor a verification runs.
    pub(crate) is_established: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PeerDevice {
    disk: ReplicaDisk,
    is_syncing: bool,
    out_of_sync_kib: u64,
    io: PeerIo,
}

impl Status {
    pub(crate) fn parse(text: &str) -> Result<Status, String> {
        let mut status = Status::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let (Some("exists"), Some(object)) = (words.next(), words.next()) else { continue };
            if object == "-" {
                return Ok(status);
            }

            let fields = Fields(words.filter_map(|word| word.split_once(':')).collect());
            if status.add(object, &fields).is_none() {
                return Err(format!(
                    "cannot read a {object} in `drbdsetup events2 --now`; see `drbdadm status`"
                ));
            }
        }
        Err("the output of `drbdsetup events2 --now` is incomplete".to_owned())
    }

    fn add(&mut self, object: &str, fields: &Fields) -> Option<()> {
        let resource = self.0.entry(fields.text("name")?.to_owned()).or_default();
        match object {
            "resource" => {
                resource.is_primary = fields.text("role")? == "Primary";
                resource.is_suspended = fields.text("suspended")? != "no";
            }
            "connection" => {
                resource.peers += 1;
                resource.is_seeking_peer |= fields.text("connection")? != "StandAlone";
            }
            "device" => {
                let (minor, disk) = (fields.number("minor")?, parse_disk(fields.text("disk")?)?);
                let disk_io = DiskIo {
                    pending: fields.sum(&["lower-pending"]),
                    reads: fields.sum(&["read"]),
                    writes: fields.sum(&["written", "al-writes", "bm-writes"]),
                };

                let device =
                    Device { minor, disk, kib: fields.number("size").unwrap_or(0), disk_io, peer: None };
                resource.devices.insert(fields.number("volume")?, device);
            }
            "peer-device" => {
                let (replication, disk) = (fields.text("replication")?, fields.text("peer-disk")?);
                if fields.text("peer-client") == Some("yes") {
                    resource.diskless_peer = Some(fields.text("conn-name")?.to_owned());
                }

                if is_replicating(replication) && disk != "DUnknown" {
                    resource.devices.get_mut(&fields.number("volume")?)?.peer = Some(PeerDevice {
                        disk: parse_disk(disk)?,
                        is_syncing: !["Established", "VerifyS", "VerifyT"].contains(&replication),
                        out_of_sync_kib: fields.number("out-of-sync").unwrap_or(0),
                        io: PeerIo {
                            pending: fields.sum(&["pending"]),
                            traffic: fields.sum(&["sent", "received"]),
                            is_established: replication == "Established",
                        },
                    });
                }
            }
            // DRBD 9 also lists paths.
            _ => {}
        }
        Some(())
    }

    pub(crate) fn resource(&self, name: &DrbdResource) -> Option<&Resource> {
        self.0.get(name.as_str())
    }

    pub(crate) fn volume(&self, volume: &DrbdVolume) -> Option<(&Resource, &Device)> {
        let resource = self.resource(&volume.resource)?;
        Some((resource, resource.devices.get(&volume.volume)?))
    }
}

impl Resource {
    pub(crate) fn is_connected(&self) -> bool {
        self.devices.values().any(|it| it.peer.is_some())
    }

    pub(crate) fn worst_disk(&self) -> ReplicaDisk {
        self.devices.values().map(|it| it.disk).min().unwrap_or(ReplicaDisk::Diskless)
    }

    /// The state that counts for the device. A secondary can take over only if all volumes of the resource can, even unused ones.
    pub(crate) fn effective_disk(&self, device: &Device) -> ReplicaDisk {
        if self.is_primary { device.disk } else { self.worst_disk() }
    }

    pub(crate) fn link(&self, device: &Device) -> ReplicaLink {
        match &device.peer {
            Some(peer) => ReplicaLink::Connected {
                peer: peer.disk,
                percent: peer.is_syncing.then(|| device.percent_in_sync(peer)),
            },
            None if self.is_seeking_peer => ReplicaLink::Connecting,
            None => ReplicaLink::StandAlone,
        }
    }
}

impl Device {
    pub(crate) fn node(&self) -> PathBuf {
        format!("/dev/drbd{}", self.minor).into()
    }

    /// `None` unless data is replicated.
    pub(crate) fn peer_io(&self) -> Option<PeerIo> {
        self.peer.as_ref().map(|it| it.io)
    }

    /// True if blocks differ although both disks count as up to date, as after `drbdadm verify`.
    pub(crate) fn differs_from_peer(&self) -> bool {
        let is_settled = |peer: &&PeerDevice| !peer.is_syncing && peer.disk == ReplicaDisk::UpToDate;
        self.disk == ReplicaDisk::UpToDate
            && self.peer.as_ref().filter(is_settled).is_some_and(|it| it.out_of_sync_kib > 0)
    }

    fn percent_in_sync(&self, peer: &PeerDevice) -> u8 {
        let in_sync = self.kib.saturating_sub(peer.out_of_sync_kib);
        let percent = in_sync.saturating_mul(100).checked_div(self.kib).unwrap_or(0).min(99);
        u8::try_from(percent / PERCENT_STEP * PERCENT_STEP).unwrap_or(0)
    }
}

struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl Fields<'_> {
    fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).copied()
    }

    fn number<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.text(key)?.parse().ok()
    }

    fn sum(&self, counters: &[&str]) -> u64 {
        counters.iter().filter_map(|it| self.number(it)).fold(0, u64::wrapping_add)
    }
}

/// The replication states from `Established` on (`drbd_strings.c`).
fn is_replicating(state: &str) -> bool {
    let others = ["Established", "Ahead", "Behind", "WFBitMapS", "WFBitMapT", "VerifyS", "VerifyT"];
    others.contains(&state) || state.contains("Sync")
}

fn parse_disk(state: &str) -> Option<ReplicaDisk> {
    Some(match state {
        "UpToDate" => ReplicaDisk::UpToDate,
        "Consistent" => ReplicaDisk::Consistent,
        "Outdated" => ReplicaDisk::Outdated,
        "Inconsistent" => ReplicaDisk::Inconsistent,
        "Diskless" | "Attaching" | "Detaching" | "Failed" | "Negotiating" => ReplicaDisk::Diskless,
        _ => return None,
    })
}

/// What DRBD 9.2.18 with drbd-utils 9.22 has printed on an idle secondary.
#[cfg(test)]
pub(crate) const OUTPUT_OF_9_2: &str = "\
exists resource name:orders role:Secondary suspended:no force-io-failures:no write-ordering:flush may_promote:yes promotion_score:10102
exists connection name:orders peer-node-id:0 conn-name:node-1 connection:Connected role:Secondary congested:no ap-in-flight:0 rs-in-flight:0
exists device name:orders volume:0 minor:0 backing_dev:/dev/disk/by-partlabel/orders disk:UpToDate client:no quorum:yes size:262100 \
read:0 written:283676 al-writes:0 bm-writes:7 upper-pending:0 lower-pending:0 al-suspended:no blocked:no
exists peer-device name:orders peer-node-id:0 conn-name:node-1 volume:0 replication:Established peer-disk:UpToDate peer-client:no \
resync-suspended:no received:0 sent:0 out-of-sync:0 pending:0 unacked:0
exists path name:orders peer-node-id:0 conn-name:node-1 local:ipv4:10.0.1.2:7789 peer:ipv4:10.0.1.1:7789 established:yes
exists -
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_drbd_9_is_read() {
        let status = Status::parse(OUTPUT_OF_9_2).unwrap();
        let (resource, device) = status.volume(&"orders".parse().unwrap()).unwrap();

        assert_eq!((resource.is_primary, resource.is_suspended, resource.peers), (false, false, 1));
        assert_eq!((device.node(), device.disk), ("/dev/drbd0".into(), ReplicaDisk::UpToDate));
        assert_eq!(
            resource.link(device),
            ReplicaLink::Connected { peer: ReplicaDisk::UpToDate, percent: None }
        );
        assert_eq!(device.disk_io, DiskIo { pending: 0, reads: 0, writes: 283_676 + 7 });
        assert_eq!(device.peer_io(), Some(PeerIo { pending: 0, traffic: 0, is_established: true }));
    }

    fn read(connection: &str, peer: &str) -> (ReplicaLink, bool) {
        let text = format!(
            "exists resource name:r0 role:Primary suspended:no write-ordering:flush\n\
             exists connection name:r0 peer-node-id:0 conn-name:peer connection:{connection} role:Unknown congested:no\n\
             exists device name:r0 volume:0 minor:7 disk:UpToDate size:1000 read:0 written:0\n\
             exists peer-device name:r0 peer-node-id:0 conn-name:peer volume:0 {peer}\n\
             exists -\n"
        );
        let status = Status::parse(&text).unwrap();
        let (resource, device) = status.volume(&"r0".parse().unwrap()).unwrap();
        assert_eq!((resource.is_primary, device.node()), (true, "/dev/drbd7".into()));
        (resource.link(device), device.differs_from_peer())
    }

    #[test]
    fn a_peer_counts_as_connected_only_while_data_is_replicated() {
        let connected = |peer, percent| ReplicaLink::Connected { peer, percent };
        let in_sync = connected(ReplicaDisk::UpToDate, None);

        for (connection, peer, expected) in [
            ("Connected", "replication:Established peer-disk:UpToDate out-of-sync:0", (in_sync, false)),
            ("Connected", "replication:Established peer-disk:UpToDate out-of-sync:4", (in_sync, true)),
            (
                "Connected",
                "replication:SyncSource peer-disk:Inconsistent out-of-sync:420",
                (connected(ReplicaDisk::Inconsistent, Some(55)), false),
            ),
            (
                "Connected",
                "replication:Established peer-disk:Diskless",
                (connected(ReplicaDisk::Diskless, None), false),
            ),
            ("Connected", "replication:Off peer-disk:Outdated", (ReplicaLink::Connecting, false)),
            ("Connecting", "replication:Off peer-disk:DUnknown", (ReplicaLink::Connecting, false)),
            ("StandAlone", "replication:Off peer-disk:Outdated", (ReplicaLink::StandAlone, false)),
        ] {
            assert_eq!(read(connection, peer), expected, "{peer}");
        }
    }

    #[test]
    fn a_secondary_is_only_as_good_as_the_worst_volume_of_its_resource() {
        let disk_of_second_volume = |role: &str, first: &str| {
            let text = format!(
                "exists resource name:r0 role:{role} suspended:no\n\
                 exists device name:r0 volume:0 minor:0 disk:{first}\n\
                 exists device name:r0 volume:1 minor:1 disk:UpToDate\n\
                 exists -\n"
            );
            let status = Status::parse(&text).unwrap();
            let (resource, device) = status.volume(&"r0/1".parse().unwrap()).unwrap();
            resource.effective_disk(device)
        };

        assert_eq!(disk_of_second_volume("Secondary", "UpToDate"), ReplicaDisk::UpToDate);
        assert_eq!(disk_of_second_volume("Secondary", "Inconsistent"), ReplicaDisk::Inconsistent);
        assert_eq!(disk_of_second_volume("Secondary", "Diskless"), ReplicaDisk::Diskless);

        // A primary goes on writing to its good volume, which the leader must know.
        assert_eq!(disk_of_second_volume("Primary", "Diskless"), ReplicaDisk::UpToDate);
    }

    #[test]
    fn a_list_that_breaks_off_or_has_an_unknown_state_is_an_error() {
        assert_eq!(Status::parse("exists -\n"), Ok(Status::default()));
        assert!(Status::parse("exists resource name:r0 role:Primary suspended:no\n").is_err());
        assert!(Status::parse("exists device name:r0 volume:0 minor:0 disk:Fine\nexists -\n").is_err());
    }

    proptest::proptest! {
        #[test]
        fn no_output_makes_it_panic(
            text in r"(exists (resource|device|peer-device|connection) name:r0( (volume|minor|size|out-of-sync):(0|1|18446744073709551615|x)| (disk|peer-disk):UpToDate| replication:SyncSource| \PC{0,4}){0,8}\n){0,4}exists -"
        ) {
            if let Ok(status) = Status::parse(&text) && let Some((resource, device)) = status.volume(&"r0".parse().unwrap()) {
                let is_beyond_range = matches!(resource.link(device), ReplicaLink::Connected { percent: Some(100..), .. });
                proptest::prop_assert!(!is_beyond_range);
            }
        }
    }
}
