//! Where a node finds a volume: the volumes of a provider of kind `shared` (`docs/devices/shared-volumes.md`).

use crate::inventory::service::{checked_text, invalid, is_plain};
use crate::schema_as;
use core::net::Ipv6Addr;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

/// A volume that every node can reach. With only `wwid`, the node's own system connects it (FC, SAS, multipath).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SharedVolume {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<VolumeUrl>,
    /// If `url` is also set, the device found there must have this WWID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwid: Option<Wwid>,
}

impl SharedVolume {
    /// Checks that the keys are consistent.
    pub fn check(&self) -> Result<(), &'static str> {
        match (&self.url, &self.wwid) {
            (None, None) => Err("give it a `url`, a `wwid`, or both"),
            (Some(VolumeUrl::Nfs { .. }), Some(_)) => Err("an NFS export has no `wwid`"),
            (_, _) => Ok(()),
        }
    }

    /// True unless the volume is known to be reached by NFS or NVMe.
    pub fn is_scsi(&self) -> bool {
        matches!(self.url, None | Some(VolumeUrl::Iscsi { .. }))
    }

    /// Whether both refer to the same storage, possibly over different paths.
    pub fn is_same_as(&self, other: &SharedVolume) -> bool {
        match self.wwid.as_ref().zip(other.wwid.as_ref()) {
            Some((own, other)) => own.canonical() == other.canonical(),
            None => self.url == other.url,
        }
    }
}

checked_text!(
    /// A device's world-wide identifier, as in `/sys/block/*/device/wwid`, `/sys/block/*/wwid` or `multipath -l`.
    Wwid,
    |text| match is_plain(text, ".-_:", 255) && text.len() >= 8 {
        true => Ok(()),
        false => Err("is not a WWID; copy it from `lsblk -o NAME,WWN` or /sys/block/DEVICE/device/wwid"),
    }
);

impl Wwid {
    /// Returns a form that is the same for every spelling of one identifier: `naa.6001…` (sysfs), `0x6001…` (lsblk) and `36001…` (multipath,
    /// which puts the designator's type first; SPC-4, 7.8.6).
    pub fn canonical(&self) -> String {
        let text = self.0.to_ascii_lowercase();
        let named = ["naa.", "eui.", "0x"].into_iter().find_map(|prefix| text.strip_prefix(prefix));
        let typed = || text.strip_prefix(['2', '3']).filter(|rest| [16, 24, 32].contains(&rest.len()));
        named.or_else(typed).unwrap_or(&text).to_owned()
    }
}

/// The network address of a volume. An IPv6 `host` is kept without brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum VolumeUrl {
    /// `iscsi://HOST[:PORT]/TARGET/LUN`
    Iscsi { host: String, port: u16, target: String, lun: u32 },
    /// `nvme+tcp://HOST[:PORT]/NQN/NAMESPACE`
    NvmeTcp { host: String, port: u16, nqn: String, namespace: u32 },
    /// `nfs://HOST[:PORT]/PATH`
    Nfs { host: String, port: u16, path: String },
}

schema_as!(VolumeUrl, String);

// The ports that IANA has assigned.
const ISCSI_PORT: u16 = 3260;
const NVME_PORT: u16 = 4420;
const NFS_PORT: u16 = 2049;
/// The longest iSCSI name (RFC 7143, 4.2.7.1) and NQN.
const NAME_MAX: usize = 223;

fn host_and_port(authority: &str, default: u16) -> Option<(String, u16)> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            (host.parse::<Ipv6Addr>().ok()?.to_string(), port)
        }
        None => {
            let (host, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
            (is_plain(host, ".-_", 253).then(|| host.to_ascii_lowercase())?, port)
        }
    };
    let port = if port.is_empty() { default } else { port.strip_prefix(':')?.parse().ok()? };
    (port != 0).then_some((host, port))
}

fn parse_url(text: &str) -> Option<VolumeUrl> {
    let (scheme, rest) = text.split_once("://")?;
    let (authority, path) = rest.split_once('/')?;
    let numbered = || {
        let (name, number) = path.split_once('/').filter(|(name, _)| is_plain(name, ".-_:", NAME_MAX))?;
        Some((name.to_owned(), number.parse().ok()?))
    };
    match scheme {
        "iscsi" => {
            let ((host, port), (target, lun)) = (host_and_port(authority, ISCSI_PORT)?, numbered()?);
            Some(VolumeUrl::Iscsi { host, port, target, lun })
        }
        "nvme+tcp" => {
            let ((host, port), (nqn, namespace)) = (host_and_port(authority, NVME_PORT)?, numbered()?);
            Some(VolumeUrl::NvmeTcp { host, port, nqn, namespace })
        }
        "nfs" => {
            let (host, port) = host_and_port(authority, NFS_PORT)?;
            let path = format!("/{}", path.trim_matches('/'));
            is_plain(&path, "/.-_@+", 255).then_some(VolumeUrl::Nfs { host, port, path })
        }
        _ => None,
    }
}

impl FromStr for VolumeUrl {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if text.split('/').nth(2).is_some_and(|authority| authority.contains('@')) {
            // The error omits the text, which may contain a password.
            return Err(
                "a volume's url takes no user or password; set CHAP in each node's /etc/iscsi/iscsid.conf"
                    .to_owned(),
            );
        }
        let reason = "is not a volume's url; write iscsi://HOST/TARGET/LUN, nvme+tcp://HOST/NQN/NAMESPACE or nfs://HOST/PATH";
        parse_url(text).ok_or_else(|| invalid(text, reason))
    }
}

impl TryFrom<String> for VolumeUrl {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<VolumeUrl> for String {
    fn from(url: VolumeUrl) -> String {
        url.to_string()
    }
}

impl fmt::Display for VolumeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = |host: &str, port: u16, default: u16| {
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
            if port == default { host } else { format!("{host}:{port}") }
        };
        match self {
            VolumeUrl::Iscsi { host, port, target, lun } => {
                write!(f, "iscsi://{}/{target}/{lun}", authority(host, *port, ISCSI_PORT))
            }
            VolumeUrl::NvmeTcp { host, port, nqn, namespace } => {
                write!(f, "nvme+tcp://{}/{nqn}/{namespace}", authority(host, *port, NVME_PORT))
            }
            VolumeUrl::Nfs { host, port, path } => {
                write!(f, "nfs://{}{path}", authority(host, *port, NFS_PORT))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_written_in_one_form() {
        for (text, written) in [
            (
                "iscsi://NAS.example:3260/iqn.2026-01.example:a/0",
                "iscsi://nas.example/iqn.2026-01.example:a/0",
            ),
            (
                "nvme+tcp://[2001:DB8::1]:4421/nqn.2026-01.example:a/1",
                "nvme+tcp://[2001:db8::1]:4421/nqn.2026-01.example:a/1",
            ),
            ("nfs://192.0.2.1/tank/files/", "nfs://192.0.2.1/tank/files"),
            ("nfs://192.0.2.1/", "nfs://192.0.2.1/"),
        ] {
            assert_eq!(text.parse::<VolumeUrl>().unwrap().to_string(), written);
        }
        for bad in [
            "",
            "iscsi://a/iqn.a",
            "iscsi://-a/iqn.a/0",
            "iscsi://a:0/iqn.a/0",
            "nfs://a",
            "nfs://a/b c",
            "smb://a/b",
        ] {
            assert!(bad.parse::<VolumeUrl>().is_err(), "{bad}");
        }
        assert!(!"iscsi://u%secret@a/iqn.a/0".parse::<VolumeUrl>().unwrap_err().contains("secret"));
    }

    proptest::proptest! {
        #[test]
        fn any_url_is_refused_or_read_back(text in r"(iscsi|nvme\+tcp|nfs|\PC{0,4})://[a\[\]:1.@ä]{0,8}/[a/:.1 -]{0,8}") {
            if let Ok(url) = text.parse::<VolumeUrl>() {
                proptest::prop_assert_eq!(url.to_string().parse(), Ok(url));
            }
        }
    }

    #[test]
    fn the_spellings_of_a_wwid_are_equal() {
        let id = "6001405aabbccddeeff0011223344556";
        for prefix in ["naa.", "0x", "3", ""] {
            let text = format!("{prefix}{}", id.to_uppercase());
            assert_eq!(text.parse::<Wwid>().unwrap().canonical(), id);
        }
    }
}
