//! Runs one subcommand: sends the request and prints the response.

pub(crate) mod cluster;
pub(crate) mod confirm;
pub(crate) mod contexts;
pub(crate) mod follow;
pub(crate) mod instance;
pub(crate) mod inventory;
pub(crate) mod node;
pub(crate) mod openstack;
pub(crate) mod policy;
pub(crate) mod stale;

use crate::args::{
    Cli, DebugVerb, InstanceVerb, MemberVerb, NodeDelete, NodeOfferDisk, NodeRelease, NodeVerb, OnOff,
    PowerOn, PowerOrder, PowerVerb, TenantOptions, Verb, Watch,
};
use crate::local::clouds_yaml::CloudsLocator;
use crate::local::context::{ContextDetail, ContextFile};
use crate::output::{PipeState, Printer};
use crate::render::{self, Screen};
use ::openstack::CallError;
use follow::feed::EventFeed;
use ha_api::ErrorCode;
use ha_api::base::{document, files, time};
use ha_api::client::{Client, ClientError};
use ha_api::types::{
    AddMemberRequest, AdoptRequest, Committed, DrainRequest, EventList, ExpiringRequest, Explanation,
    InstanceDetail, InstanceLine, MemberList, NodeDetail, NodeLine, NodePower, OfferDiskRequest,
    PowerRequest, ReasonRequest, RenameRequest, RestoreRequest, ToggleRequest, TransferLeaderRequest,
    VerifyDiskRequest,
};
use node::console;
use policies::{Coverage, LogIndex, Loss, MemberId, NodeState};
use reqwest::Method;
use serde::Serialize;
use stale::DEFAULT_TIMEOUT;
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Debug)]
pub(crate) enum CliError {
    /// The command line or a file given to it is wrong.
    Usage(String),
    /// A local operation failed.
    Local(String),
    /// The cluster refused the request or is unreachable.
    Cluster(ClientError),
    /// Wraps any other error for commands that use exit code 1 as a result. Exits with 255.
    NoResult(Box<CliError>),
    /// The order will not complete without operator action.
    Ended(String),
    /// The order did not complete in time, but still may.
    TimedOut {
        limit: Duration,
        /// The last progress message; empty if there was none.
        last: String,
    },
}

impl CliError {
    pub(crate) fn local(doing: &str, error: &dyn std::error::Error) -> Self {
        CliError::Local(format!("cannot {doing}: {error}"))
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            CliError::Ended(_) => 1,
            CliError::TimedOut { .. } => 5,
            CliError::Usage(_) => 2,
            CliError::Local(_) => 3,
            CliError::NoResult(_) => 255,
            CliError::Cluster(error) => match error {
                ClientError::Context(_)
                | ClientError::File(_)
                | ClientError::Document(_)
                | ClientError::Keystone(CallError::Unusable { .. })
                | ClientError::Tls(_) => 2,
                ClientError::Keystone(CallError::Refused { .. }) => 6,
                ClientError::Keystone(
                    CallError::Unreachable { .. }
                    | CallError::NotPermitted { .. }
                    | CallError::Locked { .. }
                    | CallError::Unclear { .. }
                    | CallError::NoResponse { .. },
                )
                | ClientError::Unreachable(_)
                | ClientError::BadResponse { .. } => 3,
                ClientError::Refused(problem) => match problem.code {
                    ErrorCode::Rejected
                    | ErrorCode::BreaksCoverage
                    | ErrorCode::MemberUnreachable
                    | ErrorCode::NotThere => 1,
                    ErrorCode::BadRequest | ErrorCode::TooLarge => 2,
                    ErrorCode::Broken => 3,
                    ErrorCode::NoQuorum | ErrorCode::NotYet => 4,
                    ErrorCode::OutcomeUnknown => 5,
                    ErrorCode::NotAuthenticated | ErrorCode::NotAllowed => 6,
                },
            },
        })
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CliError::NoResult(failure) => failure.fmt(f),
            CliError::Usage(message) | CliError::Local(message) | CliError::Ended(message) => {
                write!(f, "hactl: {message}")
            }
            CliError::TimedOut { limit, last } => {
                write!(f, "hactl: not done after {limit:?}; it may still finish")?;
                if last.is_empty() { Ok(()) } else { write!(f, "; last state: {last}") }
            }
            CliError::Cluster(ClientError::Refused(problem)) => {
                write!(f, "hactl: {}\n  {}", problem.error, problem.hint)
            }
            CliError::Cluster(error) => {
                write!(f, "hactl: {error}")?;
                let mut source = std::error::Error::source(error);
                while let Some(error) = source {
                    write!(f, ": {error}")?;
                    source = error.source();
                }
                Ok(())
            }
        }
    }
}

impl From<ClientError> for CliError {
    fn from(error: ClientError) -> Self {
        CliError::Cluster(error)
    }
}

pub(crate) type CliResult = Result<ExitCode, CliError>;

pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) printer: Printer,
    pub(crate) is_tenant: bool,
    context: ContextDetail,
    timeout: Duration,
}

impl Session {
    pub(crate) fn open(cli: &Cli) -> Result<Session, CliError> {
        let file = ContextFile::load(&cli.context)?;
        let cluster = cli.cluster.as_deref();
        let TenantOptions { os_cloud, os_provider } = &cli.tenant;
        let client = match (os_cloud, os_provider) {
            (None, None) => Client::of(file.pick(cluster)?, file.path(), cli.timeout)?,
            // Checked here instead of by clap, because one global option may come before the subcommand and the other after it.
            (None, Some(_)) => return Err(CliError::Usage("--os-provider needs --os-cloud".to_owned())),
            (Some(cloud), provider) => {
                let login = CloudsLocator::of(|name| std::env::var_os(name)).login(cloud);
                let login = login.map_err(|error| CliError::Usage(policies::causes(&error)))?;
                Client::of_tenant(file.pick(cluster)?, file.path(), login, provider.clone(), cli.timeout)?
            }
        };
        let context = file.show(cluster)?;
        let printer = Printer::new(cli);
        // A tenant may not read the status, which shows whether the quorum is lost.
        let fail_fast = printer.is_human_readable() && cli.timeout <= DEFAULT_TIMEOUT && os_cloud.is_none();
        Ok(Session {
            client: client.fail_fast(fail_fast),
            printer,
            is_tenant: os_cloud.is_some(),
            context,
            timeout: cli.timeout,
        })
    }

    /// The name of the selected cluster, if there are several.
    pub(crate) fn cluster(&self) -> Option<&str> {
        self.context.name.as_deref()
    }

    pub(crate) fn ca(&self) -> &Path {
        &self.context.ca
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) async fn execute(&self, verb: Verb) -> CliResult {
        match verb {
            Verb::Status { watch, check: false } => self.status(watch).await,
            Verb::Status { check: true, .. } => self.check().await,
            Verb::Watch => self.watch_all().await,
            Verb::Console { print } => self.web_console(print).await,
            Verb::Apply { file, writing } => self.apply(&file, writing).await,
            Verb::Export(export) => self.export(export).await,
            Verb::Import(import) => self.import(import).await,
            Verb::Node(verb) => self.node(verb).await,
            Verb::Instance(verb) => self.instance(verb).await,
            Verb::Spare(verb) => self.spare(verb).await,
            Verb::Provider(verb) => self.provider(verb).await,
            Verb::Openstack(verb) => self.openstack(verb).await,
            Verb::Failover(verb) => self.failover(verb).await,
            Verb::Operations { limit, watch } => {
                let screen = |list: &Vec<_>, screen: &Screen| render::operations(list, screen);
                self.show_or_watch(watch, &format!("/v1/operations?limit={limit}"), screen).await
            }
            Verb::Explain { name, watch } => {
                let path = match name.split_once('/') {
                    Some((kind, name)) => format!("/v1/explain/{}/{}", segment(kind), segment(name)),
                    None => format!("/v1/explain/{}", segment(&name)),
                };
                let screen = render::explanation as fn(&Explanation, &Screen) -> String;
                self.show_or_watch(watch, &path, screen).await
            }
            Verb::Coverage { losing } => self.coverage(losing.as_deref()).await,
            Verb::Fence { node, reason, yes, wait } => {
                self.confirm_node(&node, yes, "This cuts it off from power, storage and network").await?;
                let path = format!("/v1/nodes/{}/fence", segment(&node));
                let order = self.commit(&path, &ReasonRequest { reason }).await?;
                self.wait_for_fence(wait.wait, order, &node).await
            }
            Verb::ConfirmOff { node, reason, yes } => {
                let warning = "If it is not off, two machines will write to one volume";
                self.confirm_node(&node, yes, warning).await?;
                self.order(&format!("/v1/nodes/{}/confirm-off", segment(&node)), &ReasonRequest { reason })
                    .await
            }
            Verb::User(verb) => self.user(verb).await,
            Verb::Webhook(verb) => self.webhook(verb).await,
            Verb::Order(verb) => self.orders(verb).await,
            Verb::Backup { path, keep } => self.back_up(&path, keep).await,
            Verb::Verify => self.verify().await,
            Verb::Arm { reason, force } => self.arm(reason, force).await,
            Verb::Disarm { reason, until } => {
                self.order("/v1/disarm", &ExpiringRequest { reason, until }).await?;
                self.print_deadline("the cluster re-arms", until)
            }
            Verb::Member(verb) => self.member(verb).await,
            Verb::Policy(verb) => self.policy(verb).await,
            Verb::Events { follow, about, since, limit } => self.events(follow, about, since, limit).await,
            Verb::Debug(DebugVerb::Bundle(bundling)) => self.bundle(&self.context, bundling).await,
            Verb::Context(_) | Verb::Completion { .. } | Verb::Man { .. } => Ok(ExitCode::SUCCESS),
        }
    }

    async fn status(&self, watch: Watch) -> CliResult {
        if watch.watch {
            return self.watch(async || self.read_status().await, render::status).await;
        }
        let status = self.read_status().await?;
        let code = match (status.local, status.attention.is_empty()) {
            (true, _) => ExitCode::from(4),
            (false, true) => ExitCode::SUCCESS,
            (false, false) => ExitCode::FAILURE,
        };
        self.print(&status, |status| render::status(status, &self.printer.screen()))?;
        Ok(code)
    }

    async fn check(&self) -> CliResult {
        let status = self.read_status().await?;
        let (code, text) = render::check(&status);
        self.print(&status, |_| text.clone())?;
        Ok(ExitCode::from(code))
    }

    async fn node(&self, verb: NodeVerb) -> CliResult {
        let path = |name: &str, verb: &str| format!("/v1/nodes/{}/{verb}", segment(name));
        match verb {
            NodeVerb::List(watch) => {
                let screen = |list: &Vec<NodeLine>, screen: &Screen| render::nodes(list, screen);
                self.show_or_watch(watch, "/v1/nodes", screen).await
            }
            NodeVerb::Show { name, watch } => {
                let path = format!("/v1/nodes/{}", segment(&name));
                self.show_or_watch(watch, &path, render::node as fn(&NodeDetail, &Screen) -> String).await
            }
            NodeVerb::Cordon { name, force } => {
                let switch = ToggleRequest { on: true, reason: None, until: None };
                self.switch(&path(&name, "cordon"), &switch, force.force).await
            }
            NodeVerb::Uncordon { name } => {
                self.order(&path(&name, "cordon"), &ToggleRequest { on: false, reason: None, until: None })
                    .await
            }
            NodeVerb::Maintenance { switch, name, reason, until, force } => {
                let on = match switch {
                    OnOff::On => true,
                    OnOff::Off => false,
                };
                self.switch(&path(&name, "maintenance"), &ToggleRequest { on, reason, until }, force.force)
                    .await?;
                self.print_deadline("maintenance ends", until.filter(|_| on))
            }
            NodeVerb::Drain { name, reason, shutdown, yes, force, wait } => {
                self.confirm_node(&name, yes, self.drain_warning(&name).await?).await?;
                let node: NodeDetail = self.client.get(&format!("/v1/nodes/{}", segment(&name))).await?;
                let (path, request) = (path(&name, "drain"), DrainRequest { reason, shutdown });
                let committed: Committed =
                    self.order_gated(Method::POST, &path, &request, force.force).await?;
                self.print(&committed, render::committed)?;
                match node.record.state {
                    NodeState::Active { instance } => {
                        self.wait_for_evacuation(wait.wait, committed.index, instance.as_str()).await
                    }
                    // The node runs no instance that could move.
                    NodeState::Spare
                    | NodeState::Reserved { .. }
                    | NodeState::Fencing { .. }
                    | NodeState::Quarantined { .. }
                    | NodeState::Cleaning { .. } => Ok(ExitCode::SUCCESS),
                }
            }
            NodeVerb::Add(add) => self.add_node(*add).await,
            NodeVerb::JoinCode { name, ttl } => self.join_code(&name, ttl).await,
            NodeVerb::Set(set) => self.set_node(set).await,
            NodeVerb::Rename { name, to, reason } => {
                self.order_with_upgrade_hint(&path(&name, "rename"), &RenameRequest { to, reason }).await
            }
            NodeVerb::Check { name } => self.check_node(&name).await,
            NodeVerb::Delete(delete) => self.delete_node(delete).await,
            NodeVerb::Release(release) => self.release(release).await,
            NodeVerb::Console(console) => console::attach(&self.client, "nodes", &console).await,
            NodeVerb::Power(verb) => self.power(verb).await,
            NodeVerb::OfferDisk(NodeOfferDisk { name, to, reason, wait }) => {
                let order = self.commit(&path(&name, "offer-disk"), &OfferDiskRequest { to, reason }).await?;
                self.wait_for_node_operation(wait.wait, order, &name).await
            }
            NodeVerb::Nmi(PowerOrder { name, reason, yes, wait }) => {
                let warning = "Its kernel will crash, and its instance will fail over";
                self.confirm_node(&name, yes, warning).await?;
                let order = self.commit(&path(&name, "nmi"), &ReasonRequest { reason }).await?;
                self.wait_for_node_operation(wait.wait, order, &name).await
            }
        }
    }

    async fn power(&self, verb: PowerVerb) -> CliResult {
        let path = |name: &str| format!("/v1/nodes/{}/power", segment(name));
        let (name, request, wait) = match verb {
            PowerVerb::Status { name } => {
                let power: NodePower = self.client.get(&path(&name)).await?;
                self.print(&power, |power| render::power(power, &self.printer.screen()))?;
                let is_read = power.levels.iter().any(|level| level.power.is_some());
                return Ok(if is_read { ExitCode::SUCCESS } else { ExitCode::FAILURE });
            }
            PowerVerb::On(PowerOn { name, reason, wait }) => (name, PowerRequest { on: true, reason }, wait),
            PowerVerb::Shutdown(PowerOrder { name, reason, yes, wait }) => {
                self.confirm_node(&name, yes, "Its operating system will shut down").await?;
                let order = self
                    .commit(&format!("/v1/nodes/{}/shutdown", segment(&name)), &ReasonRequest { reason })
                    .await?;
                return self.wait_for_node_operation(wait.wait, order, &name).await;
            }
            PowerVerb::Off(PowerOrder { name, reason, yes, wait }) => {
                self.confirm_node(&name, yes, "It will be powered off immediately, without a shutdown")
                    .await?;
                (name, PowerRequest { on: false, reason }, wait)
            }
        };
        let order = self.commit(&path(&name), &request).await?;
        self.wait_for_node_operation(wait.wait, order, &name).await
    }

    /// Prints how `--until` was interpreted.
    pub(crate) fn print_deadline(&self, what: &str, until: Option<policies::Wall>) -> CliResult {
        let line = until.map(|until| format!("{what} at {}", self.printer.screen().deadline(until)));
        follow::wait::ProgressLog::default().print(Vec::from_iter(line)).map(|()| ExitCode::SUCCESS)
    }

    async fn switch(&self, path: &str, switch: &ToggleRequest, force: bool) -> CliResult {
        let committed: Committed = self.order_gated(Method::POST, path, switch, force).await?;
        self.print(&committed, render::committed)
    }

    pub(crate) async fn release(&self, NodeRelease { name, reason, wait }: NodeRelease) -> CliResult {
        let order =
            self.commit(&format!("/v1/nodes/{}/release", segment(&name)), &ReasonRequest { reason }).await?;
        self.wait_for_release(wait.wait, order, &name).await
    }

    pub(crate) async fn delete_node(&self, delete: NodeDelete) -> CliResult {
        let NodeDelete { name, reason, yes, force } = delete;
        self.confirm_node(&name, yes, "It will no longer be monitored or used as a spare").await?;
        let path = format!("/v1/nodes/{}", segment(&name));
        let committed: Committed =
            self.order_gated(Method::DELETE, &path, &ReasonRequest { reason }, force.force).await?;
        self.print(&committed, render::committed)
    }

    async fn instance(&self, verb: InstanceVerb) -> CliResult {
        match verb {
            InstanceVerb::List(watch) => {
                let screen = |list: &Vec<InstanceLine>, screen: &Screen| render::instances(list, screen);
                self.show_or_watch(watch, "/v1/instances", screen).await
            }
            InstanceVerb::Show { name, watch } => {
                let path = format!("/v1/instances/{}", segment(&name));
                let screen = render::instance as fn(&InstanceDetail, &Screen) -> String;
                self.show_or_watch(watch, &path, screen).await
            }
            InstanceVerb::Evacuate { name, reason, yes, wait } => {
                self.confirm_node_of(&name, yes, "Its node will be fenced first").await?;
                let path = format!("/v1/instances/{}/evacuate", segment(&name));
                let order = self.commit(&path, &ReasonRequest { reason }).await?;
                self.wait_for_evacuation(wait.wait, order, &name).await
            }
            InstanceVerb::Add(add) => self.add_instance(*add).await,
            InstanceVerb::Set(set) => self.set_instance(set).await,
            InstanceVerb::Move(order) => self.move_instance(order).await,
            InstanceVerb::ColdStart(start) => self.cold_start(start).await,
            InstanceVerb::Adopt { name, node, reason } => {
                self.order(&format!("/v1/instances/{}/adopt", segment(&name)), &AdoptRequest { node, reason })
                    .await
            }
            InstanceVerb::Backup { name, reason, wait } => {
                let path = format!("/v1/instances/{}/backup", segment(&name));
                let order = self.commit(&path, &ReasonRequest { reason }).await?;
                self.wait_for_backup(wait.wait, order, &name).await
            }
            InstanceVerb::VerifyDisk { name, repair, reason, wait } => {
                let path = format!("/v1/instances/{}/verify-disk", segment(&name));
                let order = self.commit(&path, &VerifyDiskRequest { repair, reason }).await?;
                self.wait_for_verification(wait.wait, order, &name).await
            }
            InstanceVerb::Restore { name, backup, in_place, reason, yes, wait } => {
                self.confirm_name(
                    &name,
                    yes,
                    "Its node will be fenced, and all that was written after the backup is lost",
                )?;
                let path = format!("/v1/instances/{}/restore", segment(&name));
                let order = self.commit(&path, &RestoreRequest { backup, in_place, reason }).await?;
                self.wait_for_evacuation(wait.wait, order, &name).await
            }
            InstanceVerb::Shutdown(order) => self.shut_down_instance(order).await,
            InstanceVerb::Start(PowerOn { name, reason, wait }) => {
                self.power_instance(&name, "start", &reason, wait.wait).await
            }
            InstanceVerb::Reboot(order) => self.reboot_instance(order).await,
            InstanceVerb::Nmi(order) => self.interrupt_instance(order).await,
            InstanceVerb::Console(console) => console::attach(&self.client, "instances", &console).await,
            InstanceVerb::Delete { name, reason, yes, force } => {
                self.confirm_name(&name, yes, self.delete_warning(&name).await?)?;
                let path = format!("/v1/instances/{}", segment(&name));
                let committed: Committed =
                    self.order_gated(Method::DELETE, &path, &ReasonRequest { reason }, force.force).await?;
                self.print(&committed, render::committed)
            }
        }
    }

    async fn coverage(&self, losing: Option<&str>) -> CliResult {
        let coverage: Coverage = self.client.get("/v1/coverage").await?;
        let covered = match losing {
            None => {
                self.printer
                    .print(&coverage, |coverage| render::coverage(coverage, &self.printer.screen()))?;
                coverage.uncovered().next().is_none() && coverage.losses.values().all(Loss::is_covered)
            }
            Some(domain) => {
                let Some(loss) = coverage.losses.get(domain) else {
                    let known: Vec<&str> = coverage.losses.keys().map(String::as_str).collect();
                    let suggestion = document::nearest(domain, known.iter().copied());
                    let hint = suggestion
                        .map_or_else(String::new, |suggestion| format!("; did you mean {suggestion:?}?"));
                    return Err(CliError::Usage(format!(
                        "no instance runs in the failure domain {domain:?}{hint}"
                    )));
                };
                self.printer.print(loss, |loss| render::losing(domain, loss, &self.printer.screen()))?;
                loss.is_covered()
            }
        };
        Ok(if covered { ExitCode::SUCCESS } else { ExitCode::from(1) })
    }

    async fn member(&self, verb: MemberVerb) -> CliResult {
        match verb {
            MemberVerb::List(watch) => {
                let screen = render::members as fn(&MemberList, &Screen) -> String;
                self.show_or_watch(watch, "/v1/members", screen).await
            }
            MemberVerb::Add { id, addrs, learner, wait } => {
                let (member_addr, api_addr) = (addrs.member_addr, addrs.api_addr);
                let new = AddMemberRequest { id: MemberId(id), member_addr, api_addr };
                self.add_member(&new, learner, wait.wait).await
            }
            MemberVerb::Remove { id, wait, force } => {
                let path = format!("/v1/members/{id}{}", if force { "?force=true" } else { "" });
                let committed: Committed = self.client.order(Method::DELETE, &path, &()).await?;
                self.print(&committed, render::committed)?;
                if id == 1 {
                    inventory::print_stderr(
                        "note: the first member also has ca.key and the credentials `admin`, which stay valid; see `hactl user revoke --help`\n",
                    )?;
                }
                self.wait_for_removal(wait.wait, MemberId(id)).await
            }
            MemberVerb::Transfer { id, wait } => {
                let transfer = TransferLeaderRequest { to: MemberId(id) };
                self.transfer(&transfer).await?;
                self.wait_for_transfer(wait.wait, transfer.to).await?;
                self.print(&transfer, |transfer| format!("member {} leads\n", transfer.to.0))
            }
        }
    }

    /// The target has a head start of only one Raft heartbeat, so it can lose the election on a busy host. The request is then repeated
    /// at the new leader.
    async fn transfer(&self, transfer: &TransferLeaderRequest) -> Result<(), ClientError> {
        const ELECTIONS_MAX: usize = 3;
        for _ in 1..ELECTIONS_MAX {
            match self.client.order_no_content(Method::POST, "/v1/leader", transfer).await {
                Err(error) if follow::wait::is_refused_as(&error, ErrorCode::Rejected) => {}
                result => return result,
            }
        }
        self.client.order_no_content(Method::POST, "/v1/leader", transfer).await
    }

    async fn events(
        &self,
        follow: bool,
        about: Option<String>,
        since: Option<Duration>,
        limit: usize,
    ) -> CliResult {
        let mut query = format!("limit={limit}");
        if let Some(about) = about {
            query.push_str(&format!("&about={}", segment(&about)));
        }
        if let Some(since) = since {
            let since =
                time::system_now().0.saturating_sub(u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
            query.push_str(&format!("&since={since}"));
        }
        if follow {
            return self.follow(query).await;
        }
        let events: EventList = self.client.get(&format!("/v1/events?{query}")).await?;
        self.print(&events, |events| render::events(&events.events, &self.printer.screen()))
    }

    /// Prints events as they happen. If the member fails, resumes at another one after the last event received.
    async fn follow(&self, query: String) -> CliResult {
        let mut feed = EventFeed::new(&self.client, query);
        while self.printer.print_event(&feed.next().await?)? == PipeState::Open {}
        Ok(ExitCode::SUCCESS)
    }

    /// Like `order`, for a route that older releases lack: adds an upgrade hint to the error.
    pub(crate) async fn order_with_upgrade_hint(&self, path: &str, body: &impl Serialize) -> CliResult {
        let committed = self.client.order::<Committed>(Method::POST, path, body).await;
        self.print(&committed.map_err(inventory::with_upgrade_hint)?, render::committed)
    }

    pub(crate) async fn order(&self, path: &str, body: &impl Serialize) -> CliResult {
        self.commit(path, body).await.map(|_| ExitCode::SUCCESS)
    }

    /// Submits an order, prints the result and returns its log index.
    pub(crate) async fn commit(&self, path: &str, body: &impl Serialize) -> Result<LogIndex, CliError> {
        let committed: Committed = self.client.order(Method::POST, path, body).await?;
        self.print(&committed, render::committed)?;
        Ok(committed.index)
    }

    pub(crate) fn print<A: Serialize>(&self, response: &A, screen: impl Fn(&A) -> String) -> CliResult {
        self.printer.print(response, screen)
    }
}

/// A file, or standard input for `-`.
pub(crate) fn read_input(file: &Path) -> Result<(String, String), CliError> {
    if file != Path::new("-") {
        let text =
            files::read_text(file).map_err(|error| CliError::Usage(format!("{error}: {}", cause(&error))))?;
        return Ok((file.display().to_string(), text));
    }
    let mut text = String::new();
    let read = std::io::stdin().lock().take(files::FILE_BYTES_MAX).read_to_string(&mut text);
    read.map_err(|error| CliError::local("read standard input", &error))?;
    Ok(("standard input".to_owned(), text))
}

fn cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| "it cannot be used".to_owned(), ToString::to_string)
}

/// Percent-encodes a name as a single URL path segment (RFC 3986 §3.3).
pub(crate) fn segment(name: &str) -> String {
    let keep = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let code = |byte: u8| if keep(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    name.bytes().map(code).collect()
}
