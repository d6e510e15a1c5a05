//! Notifies operators of failovers and persistent problems, in the log, through the configured webhooks and by mail.
//!
//! It runs outside the loop and decides nothing, so a slow receiver delays no failover. Notices contain only names and fixed text,
//! never text from a device, which chat services would interpret.

mod alertmanager;
mod delivery;
mod mail;
mod members;
mod phases;
mod problems;
mod record;
mod reports;

use crate::api::ApiState;
use crate::api::views::assessment::Assessment;
use crate::base::clock;
use crate::base::config::Home;
use crate::webhook::{Notice, NoticeStatus};
use delivery::WebhookTarget;
use ha_api::base::time;
use phases::ReportedPhases;
use policies::model::report::ReportChange;
use policies::model::webhook::SealedEndpoint;
use policies::{ClusterState, Command, LeaderEpoch, View};
use problems::AlertTracker;
use reports::{DueReport, Reporter, Scan};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Polling interval, which bounds the delay of a notice. No failover phase is missed, because a plan records every phase that it entered.
const POLL_EVERY: Duration = Duration::from_millis(500);
/// Pause between two scans for problems, per node (20 s at 10,000 nodes), because each scan visits all nodes.
const PAUSE_PER_NODE: Duration = Duration::from_millis(2);
/// The pause is also at least this multiple of the last scan's duration, because placement costs far more with some inventories. That
/// lengthens it to at most [`SLOW_PAUSE_MAX`].
const PAUSE_PER_SCAN_TIME: u32 = 20;
const SLOW_PAUSE_MAX: Duration = Duration::from_secs(20);
/// Maximum number of notices queued for a webhook. Further ones are only logged.
const QUEUE_MAX: usize = 1024;

/// The problems that this member reports as firing, or has recently resolved.
#[derive(Default, PartialEq)]
struct Alerts {
    /// The cluster's webhook. Replacing it counts as a change of the alerts, because the new webhook has received none yet.
    endpoint: Option<SealedEndpoint>,
    own: Vec<Notice>,
    /// The alerts about the whole cluster; `None` unless this member leads.
    cluster: Option<Vec<Notice>>,
}

/// The cluster's problems as the leader tracks them. A leader that steps down leaves their alerts firing for the next leader.
struct LeaderAlerts {
    epoch: LeaderEpoch,
    problems: AlertTracker,
    reporter: Reporter,
    next_scan: Instant,
}

/// Runs until it is dropped, or returns the panic of one of its tasks.
pub(crate) async fn run(home: Home, member: ApiState) -> Result<(), JoinError> {
    let ((to_cluster, for_cluster), (to_own, for_own)) = (mpsc::channel(QUEUE_MAX), mpsc::channel(QUEUE_MAX));
    let queues = [(WebhookTarget::Cluster, to_cluster), (WebhookTarget::Own(&home), to_own)];
    let alerts = watch::Sender::new(Alerts::default());
    let (to_mail, for_mail) = mpsc::channel(QUEUE_MAX);
    let due = watch::Sender::new(None);

    tokio::select! {
        ended = observe(&member, Outputs { queues: &queues, alerts: &alerts, due: &due, to_mail }) => ended,
        () = issue_reports(&member, &queues, due.subscribe()) => Ok(()),
        () = mail::deliver(&member, for_mail) => Ok(()),
        () = WebhookTarget::Cluster.deliver(&member, for_cluster) => Ok(()),
        () = WebhookTarget::Own(&home).deliver(&member, for_own) => Ok(()),
        () = alertmanager::resend(&member, alerts.subscribe()) => Ok(()),
        () = record::run(&member.store, alerts.subscribe()) => Ok(()),
        () = members::poll(&home, &member) => Ok(()),
    }
}

type Queues<'a> = [(WebhookTarget<'a>, mpsc::Sender<Notice>)];

/// Where the findings go. None of these makes the observer wait.
struct Outputs<'a> {
    queues: &'a Queues<'a>,
    alerts: &'a watch::Sender<Alerts>,
    /// The newest report that is due.
    due: &'a watch::Sender<Option<DueReport>>,
    /// For this member's own alerts, which no leader may be there to report.
    to_mail: mpsc::Sender<Notice>,
}

async fn observe(
    member: &ApiState,
    Outputs { queues, alerts, due, to_mail }: Outputs<'_>,
) -> Result<(), JoinError> {
    let store = &member.store;
    let mut phases = store.read(ReportedPhases::after);
    let (mut own, mut leading) = (AlertTracker::default(), None::<LeaderAlerts>);
    let (mut is_engine_silent, mut majority) = (false, Majority::new());
    let mut tick = interval(POLL_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let webhook = store.read(|state| state.webhook.clone());
        let mut notices = vec![];
        for entered in store.read(|state| phases.take_new(state)) {
            tracing::info!(failover = %entered.plan, phase = %entered.phase, "{}", entered.text);
            notices.extend(entered.notice().filter(|_| store.is_leader()));
        }
        let found = own_problems(member, majority.is_heard(member).await, is_engine_silent);
        let mut changes = own.changes(found, clock::now());
        if changes.iter().any(|change| to_mail.try_send(change.clone()).is_err()) {
            tracing::warn!("the mail queue is full; the dropped notifications are in this log");
        }

        let began = Instant::now();
        if !store.is_leader() {
            (leading, is_engine_silent) = (None, false);
        } else if leading.as_ref().is_none_or(|it| began >= it.next_scan) {
            let assessment = member.assessment().await;
            is_engine_silent = assessment.is_err();
            match assessment {
                Ok(assessment) => changes.extend(scan(assessment, began, &mut leading, due).await?),
                Err(problem) => tracing::info!(error = problem.error, "cannot scan for problems"),
            }
        }
        for change in &changes {
            match change.status {
                NoticeStatus::Firing => tracing::warn!(alert = change.name, "{}", change.text),
                NoticeStatus::Event | NoticeStatus::Resolved => {
                    tracing::info!(alert = change.name, "{}", change.text);
                }
            }
        }
        notices.extend(changes);
        enqueue(member, queues, &notices);
        let current = Alerts {
            endpoint: webhook.map(|it| it.endpoint.clone()),
            own: own.alerts(),
            cluster: leading.as_ref().map(|it| it.problems.alerts()),
        };
        if *alerts.borrow() != current {
            alerts.send_replace(current);
        }
    }
}

/// Records each report that is due, which also queues its mail, and passes it on to the webhooks.
async fn issue_reports(member: &ApiState, queues: &Queues<'_>, mut due: watch::Receiver<Option<DueReport>>) {
    while due.changed().await.is_ok() {
        let Some(DueReport { record, notice }) = due.borrow_and_update().clone() else { continue };
        if record.number <= member.store.read(|state| state.reports.issued) {
            continue;
        }

        let title = record.title.clone();
        if record::commit(&member.store, Command::Report(ReportChange::Issue(Box::new(record)))).await {
            tracing::info!("report: {title}");
            enqueue(member, queues, notice.as_slice());
        }
    }
}

/// Brings the leader's alerts up to date with the assessment, and returns what has changed. Publishes the report that is due, if any.
async fn scan(
    assessment: Arc<Assessment>,
    began: Instant,
    leading: &mut Option<LeaderAlerts>,
    due: &watch::Sender<Option<DueReport>>,
) -> Result<Vec<Notice>, JoinError> {
    let (leads, now) = (assessment.view.leads, clock::now());
    leading.take_if(|it| Some(it.epoch) != leads);
    let Some(epoch) = leads else { return Ok(vec![]) };

    let alerts = leading.get_or_insert_with(|| {
        let firing = assessment.state.webhook.iter().flat_map(|it| it.firing.values());
        LeaderAlerts {
            epoch,
            problems: AlertTracker::inherit(firing, now),
            reporter: Reporter::default(),
            next_scan: began,
        }
    });
    let assessed = Arc::clone(&assessment);
    let found = tokio::task::spawn_blocking(move || problems::of_cluster(assessed.problems())).await?;
    let changes = alerts.problems.changes(found, now);

    let firing = alerts.problems.alerts().into_iter().filter(|it| it.status == NoticeStatus::Firing);
    let firing = BTreeSet::from_iter(firing.map(|it| it.key()));
    let scan = Scan { state: &assessment.state, problems: assessment.problems(), firing: &firing, now };
    if let Some(report) = alerts.reporter.due(&scan) {
        due.send_replace(Some(report));
    }

    let slow_pause = (began.elapsed() * PAUSE_PER_SCAN_TIME).min(SLOW_PAUSE_MAX);
    alerts.next_scan = began + scan_pause(&assessment.state).max(slow_pause);
    Ok(changes)
}

fn scan_pause(state: &ClusterState) -> Duration {
    PAUSE_PER_NODE * u32::try_from(state.nodes.len()).unwrap_or(u32::MAX)
}

/// Whether this member hears a majority of the voters. Raft does not tell: a leader that is cut off goes on calling itself the leader,
/// and a member that starts alone names the last leader that it knew.
struct Majority {
    /// It was heard a moment ago, and the view is not built again before this time.
    assumed_until: Instant,
}

impl Majority {
    fn new() -> Majority {
        Majority { assumed_until: Instant::now() }
    }

    async fn is_heard(&mut self, member: &ApiState) -> bool {
        if Instant::now() < self.assumed_until {
            return true;
        }

        // An engine that does not answer says nothing about the other members. The leader reports it as a problem of its own.
        let voters = member.store.voters();
        let hears_majority =
            |view: Arc<View>| voters.iter().filter(|it| view.is_up(**it)).count() > voters.len() / 2;
        let is_heard = member.view().await.ok().is_none_or(hears_majority);

        if is_heard {
            self.assumed_until = Instant::now() + member.store.read(scan_pause);
        }
        is_heard
    }
}

fn own_problems(member: &ApiState, hears_majority: bool, is_engine_silent: bool) -> problems::ActiveProblems {
    let (store, me) = (&member.store, member.store.me());
    let leader = store.leader().map(|it| it.id);
    let is_leaderless = (leader.is_none() || !hears_majority) && store.members().iter().any(|it| it.id == me);

    // It scans all nodes, so it is looked up only for a problem.
    let machine = || store.read(|state| state.machine_of(me));
    let certificates = member.certificates.of(me);
    let mut found = problems::of_member(me, machine, is_leaderless, &certificates, time::system_now());
    found.extend(is_engine_silent.then(|| problems::of_silent_engine(me, &machine())));

    let has_own = member.cache.own_webhooks().clone();
    // A leader without a webhook cannot report that it has none, so members that have their own webhook report it.
    if has_own.get(&me) == Some(&true) {
        let faults = store.read(|state| policies::query::problems::webhook_faults(state, &has_own));
        found.extend(faults.iter().filter(|it| Some(it.id) == leader).map(problems::of_leader));
    }
    found
}

fn enqueue(member: &ApiState, queues: &Queues<'_>, notices: &[Notice]) {
    let has_own = member.cache.own_webhooks().get(&member.store.me()) != Some(&false);
    let has_cluster = member.store.read(|state| state.webhook.is_some());
    for (target, queue) in queues {
        let lost = notices.iter().filter(|it| queue.try_send((*it).clone()).is_err()).count();
        let is_set = match target {
            WebhookTarget::Cluster => has_cluster,
            WebhookTarget::Own(_) => has_own,
        };
        if lost > 0 && is_set {
            let webhook = target.name();
            tracing::warn!(webhook, lost, "webhook queue is full; the dropped notifications are in this log");
            member.metrics.health.notices("lost", lost);
        }
    }
}
