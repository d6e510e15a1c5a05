//! Who may restart a service, and how the order ends. The holder's reports are written out here.

use super::*;
use crate::apply::inventory::services::tests::describe;
use crate::model::{Command, Proposal, Step};
use crate::query::order_status::{OrderStatus, OrderTracker};

const SITE: &str = "node = [{ name = 'n1' }, { name = 'n2' }]\n\
                    instance = [{ name = 'shop', node = 'n1', units = ['db.service', 'web.service'] }, { name = 'vm', node = 'n2' }]";

/// A cluster in which `shop` has failed, and the orders to restart it that were accepted.
struct Cluster {
    state: ClusterState,
    restarts: Vec<OrderTracker>,
}

impl Cluster {
    fn new() -> Cluster {
        let state = ClusterState { level: Level::INSPECTIONS, ..ClusterState::default() };
        let mut cluster = Cluster { state, restarts: vec![] };
        cluster.commit("admin", describe(SITE)).unwrap();
        cluster.commit("member/1", report(holding(failed("exit code 1"), None))).unwrap();
        cluster
    }

    fn commit(&mut self, by: &str, command: Command) -> Result<LogIndex, String> {
        let (index, is_restart) =
            (LogIndex(self.state.applied.0 + 1), matches!(command, Command::Restart { .. }));
        let proposal = Proposal { at: Wall(0), by: by.into(), command };
        let events = self.state.apply(index, &proposal).map_err(|why| why.to_string())?.events;

        for tracker in &mut self.restarts {
            events.iter().for_each(|event| tracker.observe(event));
        }
        self.restarts.extend(is_restart.then(|| OrderTracker::new(index, &events)));
        Ok(index)
    }

    fn report(&mut self, state: ServiceState, restarted: Option<LogIndex>) {
        self.commit("member/1", report(holding(state, restarted))).unwrap();
    }

    fn statuses(&self) -> Vec<OrderStatus> {
        self.restarts.iter().map(|it| it.status(&self.state)).collect()
    }

    /// The restart in the holder's assignment.
    fn assigned(&self) -> Option<Restart> {
        let order = self.state.holder_order(&"n1".parse().unwrap(), &HolderStatus::default());
        let HolderOrder::Hold(assignment) = order else { return None };
        assignment.restart
    }
}

fn failed(why: &str) -> ServiceState {
    ServiceState::Failed { why: why.to_owned() }
}

fn holding(state: ServiceState, restarted: Option<LogIndex>) -> HolderStatus {
    let holding = Holding {
        reached: Some(Milestone::UnitsStarted),
        restarted,
        ..Holding::new("shop".parse().unwrap(), Epoch(1), state)
    };
    HolderStatus { holding: Some(holding), inspected: Some(LogIndex(1)), ..HolderStatus::default() }
}

fn lead(step: Step) -> Command {
    Command::Lead { leader: LeaderEpoch(0), step }
}

fn report(status: HolderStatus) -> Command {
    lead(Step::Holder {
        node: "n1".parse().unwrap(),
        seen: LogIndex(1),
        status: Box::new(status),
        sender: None,
    })
}

fn restart(instance: &str, unit: Option<&str>) -> Command {
    let (instance, unit) = (instance.parse().unwrap(), unit.map(|it| it.parse().unwrap()));
    Command::Restart { instance, unit, reason: "repaired".to_owned() }
}

fn stop() -> Command {
    Command::Stop { instance: "shop".parse().unwrap(), reason: "idle".to_owned() }
}

#[test]
fn a_restart_is_done_once_it_has_begun_and_the_service_runs() {
    let mut cluster = Cluster::new();
    let token = cluster.commit("admin", restart("shop", None)).unwrap();
    assert_eq!(cluster.assigned(), Some(Restart { token, unit: None }));

    // Neither report says anything about the restart.
    cluster.report(failed("exit code 2"), None);
    cluster.report(ServiceState::Running, None);
    cluster.report(ServiceState::Starting { trouble: None }, Some(token));
    assert_eq!(cluster.statuses(), [OrderStatus::Running]);

    cluster.report(ServiceState::Running, Some(token));
    assert_eq!(cluster.assigned(), None);
    cluster.report(failed("exit code 3"), Some(token));
    assert_eq!(cluster.statuses(), [OrderStatus::Done]);
}

#[test]
fn a_restart_that_cannot_succeed_ends_with_the_reason() {
    let token = LogIndex(Cluster::new().state.applied.0 + 1);
    for (command, why) in [
        (report(holding(failed("exit code 2"), Some(token))), "the service has failed: exit code 2"),
        (stop(), "the instance was shut down"),
        (describe(&SITE.replace(", 'web.service'", "")), "the unit was removed"),
        (
            Command::MarkUnverified { reason: "restored".to_owned() },
            "the cluster's records may be out of date",
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.commit("admin", restart("shop", Some("web.service"))).unwrap();
        cluster.commit("admin", command).unwrap();

        let text = format!("the restart of web.service of shop has ended: {why}");
        assert_eq!(cluster.statuses(), [OrderStatus::Ended(text)]);
        assert!(cluster.state.instances.values().all(|it| it.restart.is_none()));
    }
}

#[test]
fn no_restart_is_lost_to_a_later_one() {
    let mut cluster = Cluster::new();
    let first = cluster.commit("admin", restart("shop", Some("db.service"))).unwrap();
    let refusal = cluster.commit("admin", restart("shop", Some("web.service"))).unwrap_err();
    assert!(refusal.contains("`restart db.service of shop` is already in progress"), "{refusal}");

    cluster.report(ServiceState::Starting { trouble: None }, Some(first));
    cluster.commit("admin", restart("shop", Some("web.service"))).unwrap();
    let last = cluster.commit("admin", restart("shop", None)).unwrap();
    cluster.report(ServiceState::Running, Some(first));
    assert_eq!(cluster.statuses(), [const { OrderStatus::Running }; 3]);

    cluster.report(ServiceState::Running, Some(last));
    assert_eq!(cluster.statuses(), [const { OrderStatus::Done }; 3]);
}

#[test]
fn a_refusal_names_the_next_step() {
    let node = || "n1".parse().unwrap();
    let old_holder = HolderStatus { inspected: None, ..holding(ServiceState::Running, None) };
    let dead = Step::Judge {
        node: node(),
        verdict: Verdict::Failed(crate::Cause::Silent),
        evidence: Default::default(),
    };
    let start = Command::Start { instance: "shop".parse().unwrap(), reason: "repaired".to_owned() };

    for (before, command, next) in [
        (None, restart("vm", None), "`hactl instance reboot vm`"),
        (None, restart("shop", Some("mail.service")), "name one of db.service, web.service"),
        (None, start, "`hactl instance restart shop`"),
        (Some(stop()), restart("shop", None), "`hactl instance start shop`"),
        (Some(lead(dead)), restart("shop", None), "`hactl explain shop`"),
        (
            Some(lead(Step::HolderSilent { node: node() })),
            restart("shop", None),
            "`systemctl status ha-agent-hold`",
        ),
        (Some(report(HolderStatus::default())), restart("shop", None), "`hactl instance show shop`"),
        (Some(report(old_holder)), restart("shop", None), "upgrade it, or run `hactl instance reboot shop`"),
    ] {
        let mut cluster = Cluster::new();
        if let Some(before) = before {
            cluster.commit("admin", before).unwrap();
        }
        let refusal = cluster.commit("admin", command).unwrap_err();
        assert!(refusal.contains(next), "{next}: {refusal}");
    }
}

#[test]
fn in_maintenance_only_operators_restart() {
    let mut cluster = Cluster::new();
    cluster.commit("tenant/shop/ann", restart("shop", None)).unwrap();

    let reason = Some("new configuration".to_owned());
    cluster.commit("admin", Command::Maintain { node: "n1".parse().unwrap(), reason, until: None }).unwrap();
    assert!(cluster.commit("tenant/shop/ann", restart("shop", None)).unwrap_err().contains("in maintenance"));
    cluster.commit("admin", restart("shop", None)).unwrap();
}
