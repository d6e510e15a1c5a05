//! The environment of a rig: addresses and process environments of the members and the rack.
//!
//! Why it exists: the demo builds on loopback, the field in network namespaces with failing disks; the
//! scene is the same.
//! What it never does: it makes nothing; addresses and namespaces are there before.

use super::error::HarnessError;
use super::ports;
use super::process::ProcessEnvironment;
use policies::MemberId;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

/// Members: the smallest cluster that survives one of them.
pub const MEMBERS: usize = 3;
/// Log levels of the members: `supervisor::runtime` at `debug` says when a node is heard no more, `openstack` what a cloud was asked.
const LOG_FILTER: (&str, &str) = ("HA_LOG", "info,supervisor::runtime=debug,openstack=debug");

/// One member's addresses and process environment.
#[derive(Clone, Debug)]
pub struct MemberPlacement {
    pub member: SocketAddr,
    pub api: SocketAddr,
    pub heartbeat: SocketAddr,
    pub around: ProcessEnvironment,
}

impl MemberPlacement {
    pub fn new(member: SocketAddr, api: SocketAddr, heartbeat: SocketAddr) -> MemberPlacement {
        let (name, value) = LOG_FILTER;
        let environment = vec![(name.to_owned(), value.to_owned())];
        MemberPlacement { member, api, heartbeat, around: ProcessEnvironment { environment, net: None } }
    }

    /// As `init` and `invite` take them.
    pub fn flags(&self) -> [String; 6] {
        let flag = str::to_owned;
        [
            flag("--member-addr"),
            self.member.to_string(),
            flag("--api-addr"),
            self.api.to_string(),
            flag("--heartbeat-addr"),
            self.heartbeat.to_string(),
        ]
    }
}

/// Is called when the members' directories, in the given one, are made and before any member runs.
pub type BeforeRun = Box<dyn FnOnce(&Path) -> Result<(), HarnessError>>;

/// Gives the members their boot services, the first at the first of these addresses.
pub fn serve_boot(addresses: Vec<SocketAddr>) -> BeforeRun {
    Box::new(move |members| {
        for (number, address) in (1..).zip(addresses) {
            let file = members.join(format!("m{number}")).join("config.toml");
            let doing = || super::error::system(format!("set boot_listen in {}", file.display()));
            let text = std::fs::read_to_string(&file).map_err(doing())?;
            let listen = format!("[member]\nboot_listen = \"{address}\"\n");
            std::fs::write(&file, text.replacen("[member]\n", &listen, 1)).map_err(doing())?;
        }
        Ok(())
    })
}

/// The environment that a rig is built in.
pub struct RigEnvironment {
    pub seats: BTreeMap<MemberId, MemberPlacement>,
    /// Where array, switch, BMCs and nodes are.
    pub rack: IpAddr,
    pub rack_around: ProcessEnvironment,
    pub policy: String,
    pub before_run: BeforeRun,
}

impl RigEnvironment {
    /// Loopback, with the policy `quick`.
    pub fn loopback() -> Result<RigEnvironment, HarnessError> {
        let mut free = ports::draw(3 * MEMBERS)?.into_iter();
        let mut next =
            || free.next().ok_or_else(|| HarnessError::Unexpected("there are too few free ports".to_owned()));
        let mut seats = BTreeMap::new();
        for id in (1..).take(MEMBERS) {
            seats.insert(MemberId(id), MemberPlacement::new(next()?, next()?, next()?));
        }
        Ok(RigEnvironment {
            seats,
            rack: Ipv4Addr::LOCALHOST.into(),
            rack_around: ProcessEnvironment::default(),
            policy: "quick".to_owned(),
            before_run: Box::new(|_| Ok(())),
        })
    }
}
