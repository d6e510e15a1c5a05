//! A machine with a holder, a scripted leader, a database-like service, and the orders for it.

use super::leader::{self, Leader};
use super::machine::Machine;
use serde_json::json;
use std::net::TcpListener;
use vocabulary::{
    Epoch, FaultLimits, Handover, HolderOrder, HolderStatus, Holding, LogIndex, Millis, Service,
    ServiceAssignment, ServiceCheck, ServiceChecks, ServiceMount, StopForce, Supervision,
};

pub(super) const LIMITS: Supervision =
    Supervision { restarts_max: 2, restarts_within: Millis::secs(600), start_max: Millis::secs(600) };
pub(super) const ALLOWED: &str = "[hold]\nunits = ['db.service', 'db-check.service', 'web.service', 'meta.service']\npaths = ['/srv/db']\n";
const UNITS: [(&str, &str); 5] = [
    ("ha-agent-hold", include_str!("../../../../systemd/ha-agent-hold.service")),
    (
        "db",
        "[Unit]\nRequiresMountsFor=/srv/db/data\n[Service]\nWorkingDirectory=/srv/db\nTimeoutStartSec=0\n\
         ExecStartPre=sh -c 'echo ran >> starts; while [ -e /run/slow ]; do sleep 0.1; done; [ ! -e /run/broken ]'\n\
         ExecStart=sleep infinity\nExecStopPost=-sh -c 'findmnt -no TARGET /srv/db > /run/stopped-on'\n\
         [Install]\nWantedBy=multi-user.target\n",
    ),
    ("db-check", "[Service]\nType=oneshot\nExecStart=test ! -e /run/mute\n"),
    ("web", "[Service]\nUser=daemon\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n"),
    ("meta", "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=true\n"),
];
/// With `WorkingDirectory`, systemd would stop it together with the mount.
pub(super) const MOUNT_USER: &str =
    "[Service]\nType=forking\nExecStart=sh -c 'cd /srv/db; sleep infinity &'\n";
pub(super) const DAEMON: &str = "[Service]\nExecStart=sleep infinity\n";
pub(super) const HAS_ADDRESS: &str = "ip -o address show eth0 | grep -q 192.0.2.50/";
pub(super) const IS_MOUNTED: &str = "mountpoint -q /srv/db";
pub(super) const DB_RUNS: &str = "systemctl is-active db";
pub(super) const DB_PID: &str = "systemctl show --value -p MainPID db";

pub(super) struct Rig {
    pub(super) node: Machine,
    pub(super) leader: Leader,
    /// The first member. It accepts connections and answers nothing.
    pub(super) hung: TcpListener,
}

impl Rig {
    /// The holder is not started yet.
    pub(super) fn new(disks: usize) -> Option<Rig> {
        let (node, leader) = (Machine::new(disks)?, Leader::default());
        for (name, text) in UNITS {
            node.write(&format!("/etc/systemd/system/{name}.service"), text);
        }
        node.run("mkdir /srv/db; systemctl enable db web ha-agent-hold");
        leader.serve(node.listen("127.0.0.1:7302"));
        let rig = Rig { hung: node.listen("127.0.0.1:7301"), node, leader };
        rig.configure(ALLOWED);
        Some(rig)
    }

    pub(super) fn started(disks: usize) -> Option<Rig> {
        Rig::new(disks).inspect(Rig::start_holder)
    }

    pub(super) fn holding(service: &Service) -> Option<Rig> {
        let rig = Rig::started(2)?;
        rig.leader.order(hold(1, service));
        rig.state("running");
        Some(rig)
    }

    pub(super) fn start_holder(&self) {
        self.node.run("systemctl start ha-agent-hold");
    }

    pub(super) fn configure(&self, section: &str) {
        let paths = "paths = [{ name = 'a', members = ['127.0.0.1:7301', '127.0.0.1:7302'] }]";
        let text = format!("node = 'n1'\nkey = '{}'\n{paths}\n{section}", leader::key().to_hex().as_str());
        self.node.write("/etc/ha-agent/agent.toml", &text);
    }

    /// Waits for a state whose text has this part.
    #[track_caller]
    pub(super) fn state(&self, part: &str) -> Holding {
        let has_part = |it: &Holding| {
            let text = it.state.to_string();
            // Not the "starting" in "restarting".
            let begins_word = |(at, _)| !text[..at].ends_with(char::is_alphabetic);
            text.starts_with(part) || part.contains(' ') && text.match_indices(part).any(begins_word)
        };
        self.leader.wait_for(|it| it.holding.as_ref().is_some_and(has_part)).holding.unwrap()
    }

    #[track_caller]
    pub(super) fn lacks(&self, service: &Service) -> String {
        self.leader.order(prepare(vec![]));
        self.leader.wait_for(|it| it.prepared.is_empty());
        self.leader.order(prepare(vec![service.clone()]));
        self.leader.wait_for(|it| !it.prepared.is_empty()).prepared[&service.instance].lacks.join("\n")
    }

    #[track_caller]
    pub(super) fn expect_released(&self) {
        assert_eq!(self.leader.wait_for(|it| it.released == Some(LogIndex(77))).holding, None);
        self.expect_nothing();
    }

    #[track_caller]
    pub(super) fn expect_nothing(&self) {
        for script in [HAS_ADDRESS, IS_MOUNTED, DB_RUNS, "test -e /run/ha/epoch"] {
            assert!(!self.node.succeeds(script), "{script}");
        }
    }

    /// Lets the holder work for two rounds.
    #[track_caller]
    pub(super) fn expect_steady(&self) -> HolderStatus {
        let mut statuses = self.leader.statuses_since(self.leader.report_count() - 1);
        // They are found a moment after the start.
        statuses.iter_mut().flat_map(|it| &mut it.holding).for_each(|it| it.owners = Default::default());
        statuses.dedup();
        assert_eq!(statuses.len(), 1, "{statuses:#?}");
        statuses.remove(0)
    }

    /// The file system has aborted, and `user.service` keeps the holder from mounting it again.
    pub(super) fn with_pending_remount() -> Option<Rig> {
        let rig = Rig::holding(&db())?;
        rig.node.write("/etc/systemd/system/user.service", MOUNT_USER);
        rig.node.run("systemctl start user; mount -o remount,abort /srv/db");
        rig.state("cannot unmount /srv/db");
        Some(rig)
    }

    /// Waits for a warning that has this part, and returns all warnings.
    #[track_caller]
    pub(super) fn warnings_with(&self, part: &str) -> Vec<String> {
        let has_part = |it: &Holding| it.warnings.iter().any(|it| it.contains(part));
        self.leader.wait_for(|it| it.holding.as_ref().is_some_and(has_part)).holding.unwrap().warnings
    }

    /// Fails if a state after the first `count` reports has had this part.
    #[track_caller]
    pub(super) fn expect_never(&self, part: &str, count: usize) {
        let states = self.states_since(count);
        assert!(states.iter().all(|it| !it.contains(part)), "{part}: {states:#?}");
    }

    #[track_caller]
    pub(super) fn states_since(&self, count: usize) -> Vec<String> {
        let holdings = self.leader.statuses_since(count).into_iter().filter_map(|it| it.holding);
        let mut states = Vec::from_iter(holdings.map(|it| it.state.to_string()));
        states.dedup();
        states
    }

    pub(super) fn starts(&self) -> String {
        self.node.run("wc -l < /srv/db/starts")
    }
}

/// For tests that bring their own units.
impl Rig {
    pub(super) fn install(&self, units: &[(&str, &str)]) {
        for (name, text) in units {
            self.node.write(&format!("/etc/systemd/system/{name}"), text);
        }
    }

    pub(super) fn allow(&self, units: &[&str]) {
        self.configure(&format!("[hold]\nunits = {units:?}\npaths = ['/srv/db']\n"));
    }

    /// Installs the units, and returns a service of the first one, which is the only allowed unit. The holder is not started yet.
    pub(super) fn with_files(units: &[(&str, &str)]) -> Option<(Rig, Service)> {
        let rig = Rig::new(1)?;
        rig.install(units);
        rig.allow(&[units[0].0]);
        Some((rig, unchecked(with_units(&[units[0].0]))))
    }

    pub(super) fn running(units: &[(&str, &str)]) -> Option<(Rig, Service)> {
        let (rig, service) = Rig::with_files(units)?;
        rig.start_holder();
        rig.run_service(&service);
        Some((rig, service))
    }

    pub(super) fn run_service(&self, service: &Service) {
        self.leader.order(hold(1, service));
        self.state("running");
    }

    pub(super) fn order_release(&self, service: &Service) {
        let mut order = release();
        if let HolderOrder::Release { handover: Some(handover), .. } = &mut order {
            handover.service = service.clone();
        }
        self.leader.order(order);
    }

    #[track_caller]
    pub(super) fn hand_over(&self, service: &Service) {
        self.order_release(service);
        self.expect_released();
    }

    pub(super) fn property(&self, unit: &str, name: &str) -> String {
        self.node.run(&format!("systemctl show --value -p {name} {unit}"))
    }

    #[track_caller]
    pub(super) fn expect_guarded(&self, unit: &str) {
        assert!(!self.node.succeeds(&format!("systemctl start {unit}")), "{unit}");
        assert_eq!(self.property(unit, "ActiveState"), "inactive");
    }

    /// Waits until the unit has been started again, and the service runs.
    #[track_caller]
    pub(super) fn expect_restart(&self, unit: &str, cause: &str) {
        let pid = self.property(unit, "MainPID");
        self.node.run(cause);
        self.node.wait_until(&format!("systemctl show --value -p MainPID {unit} | grep -vx -e 0 -e {pid}"));
        self.state("running");
    }
}

pub(super) fn mount(disk: usize, path: &str) -> ServiceMount {
    let source = json!({ "shared": { "wwid": format!("600000000000000{disk}") } });
    let mount = json!({ "volume": format!("v{disk}"), "path": path });
    serde_json::from_value(json!({ "mount": mount, "provider": "san", "source": source })).unwrap()
}

pub(super) fn db() -> Service {
    let service = json!({
        "instance": "orders",
        "mounts": [mount(0, "/srv/db")],
        "addresses": [{ "address": "192.0.2.50/24" }],
        "units": ["db.service"],
        "check": "db-check.service",
        "owners": {},
    });
    serde_json::from_value(service).unwrap()
}

pub(super) fn with_units(units: &[&str]) -> Service {
    Service { units: units.iter().map(|it| it.parse().unwrap()).collect(), ..db() }
}

pub(super) fn unchecked(service: Service) -> Service {
    Service { checks: ServiceChecks::default(), ..service }
}

pub(super) fn check(document: serde_json::Value) -> ServiceCheck {
    serde_json::from_value(document).unwrap()
}

pub(super) fn assignment(
    epoch: u64,
    service: &Service,
    supervision: Option<Supervision>,
) -> ServiceAssignment {
    ServiceAssignment {
        has_tenant: false,
        used_elsewhere: Default::default(),
        claims: None,
        epoch: Epoch(epoch),
        service: service.clone(),
        supervision,
        witnesses: Default::default(),
        former_macs: Default::default(),
        fault_limits: FaultLimits { error: Millis::secs(1), ..FaultLimits::default() },
        restart: None,
        signed: None,
        lists_users: false,
    }
}

pub(super) fn hold_with(epoch: u64, service: &Service, supervision: Option<Supervision>) -> HolderOrder {
    HolderOrder::Hold(Box::new(assignment(epoch, service, supervision)))
}

/// With a limit of 0, anything that counts as a restart makes the service `failed`.
pub(super) fn hold_with_restarts(service: &Service, restarts_max: u32) -> HolderOrder {
    hold_with(1, service, Some(Supervision { restarts_max, ..LIMITS }))
}

pub(super) fn hold(epoch: u64, service: &Service) -> HolderOrder {
    hold_with(epoch, service, Some(LIMITS))
}

pub(super) fn release() -> HolderOrder {
    let handover = Handover { token: LogIndex(77), epoch: Epoch(1), service: db(), force: StopForce::None };
    HolderOrder::Release {
        handover: Some(Box::new(handover)),
        prepare: vec![],
        reservations: vec![],
        tests: vec![],
    }
}

fn prepare(services: Vec<Service>) -> HolderOrder {
    HolderOrder::Release { handover: None, prepare: services, reservations: vec![], tests: vec![] }
}

pub(super) fn failed_stops(status: &HolderStatus) -> Vec<&str> {
    status.holding.iter().flat_map(|it| &it.failed_stops).map(|it| it.as_str()).collect()
}
