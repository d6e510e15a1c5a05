//! `hactl patch`: takes each node out of service in turn, and runs the operator's command for it.
//!
//! It gives only the orders that an operator would give by hand. The command and the progress stay on this machine, so no member can
//! make anything run here.

mod command;
mod conditions;
mod run;
mod selection;

use crate::args::parse_duration;
use crate::output::{eprint_line, is_person_present};
use crate::session::confirm::prompt_yes_no;
use crate::session::follow::wait::OrderKind;
use crate::session::{CliError, CliResult, Exit, Session, segment};
use clap::Args;
use command::CommandEnd;
use conditions::NodeReturn;
use ha_api::client::ClientError;
use ha_api::progress::OrderProgress;
use ha_api::types::{
    ClusterStatus, Committed, DrainRequest, MoveRequest, NodeDetail, ProblemLine, ToggleRequest, listed,
};
use policies::{BootId, InstanceId, NodeId, NodeState, counted};
use reqwest::Method;
use run::{PatchRun, RunFile, Stage};
use serde::Serialize;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// No event says that a member has caught up, or that a node has stayed up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  hactl patch --run 'ssh {node} \"apt-get -y upgrade && reboot\"'\n  hactl patch node-3 node-4 --run 'ansible-playbook -l {node} patch.yml' --yes\n  hactl patch --resume"
)]
pub(crate) struct PatchArgs {
    /// The nodes (default: all that are in service and run a holder). Those without a service come first.
    #[arg(value_name = "NODE", conflicts_with = "resume")]
    nodes: Vec<NodeId>,
    /// The command for one node. {node} stands for its name, and {address} for its address. It must exit with 0; if the node reboots,
    /// the 255 of an interrupted ssh is accepted too.
    #[arg(long, value_name = "COMMAND", required_unless_present = "resume")]
    run: Option<String>,
    /// Go on where the last patch from this machine has stopped. A command that has failed is run again; --run replaces it.
    #[arg(long)]
    resume: bool,
    /// Reason, recorded in the event log. The patch knows its own maintenance by it.
    #[arg(long, default_value = "hactl patch")]
    reason: String,
    /// How long to wait for each move, for each node's return, and for protection. The command itself has no limit.
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = parse_duration)]
    wait: Duration,
    /// Begin without asking. Required if there is no terminal.
    #[arg(long)]
    yes: bool,
}

/// A patch that is under way.
struct Patcher<'a> {
    session: &'a Session,
    run: PatchRun,
    file: RunFile,
    wait: Duration,
}

impl Session {
    pub(crate) async fn patch(&self, args: PatchArgs) -> CliResult {
        let status: ClusterStatus = self.client.get("/v1/status").await?;
        let file = RunFile::lock(&status.cluster)?;

        let run = match (file.read(), args.run) {
            (unfinished, command) if args.resume => {
                let no_run = "no patch of this cluster is unfinished here; begin one with --run";
                let run = unfinished?.ok_or_else(|| CliError::Usage(no_run.to_owned()))?;
                PatchRun { command: command.unwrap_or_else(|| run.command.clone()), ..run }
            }
            (Ok(Some(unfinished)), _) if self.has_node_out_of_service(&unfinished).await? => {
                return Err(CliError::EndedWithHint {
                    reason: format!(
                        "an earlier patch has not finished; it has yet to do {}",
                        listed(&unfinished.nodes)
                    ),
                    hint: "go on with `hactl patch --resume`, or return its node to service yourself"
                        .to_owned(),
                });
            }
            (_, command) => {
                let run =
                    self.plan_patch(&status, &args.nodes, command.unwrap_or_default(), args.reason).await?;
                confirm(&run, args.yes)?;
                run
            }
        };
        file.write(&run)?;

        let mut patcher = Patcher { session: self, run, file, wait: args.wait };
        let ended = patcher.patch_all().await;
        if ended.is_err() {
            eprint_line(&patcher.run.how_to_resume())?;
        }
        ended.map(|()| Exit::Success)
    }

    async fn has_node_out_of_service(&self, run: &PatchRun) -> Result<bool, CliError> {
        // If its turn has not begun, somebody else has taken it out.
        if matches!(run.stage, Stage::Waiting) {
            return Ok(false);
        }

        let Some(node) = run.nodes.first() else { return Ok(false) };
        let detail: Option<NodeDetail> = self.find(&node_path(node)).await?;
        Ok(detail.is_some_and(|it| it.record.cordoned || it.record.maintenance.is_some()))
    }
}

fn confirm(run: &PatchRun, is_confirmed: bool) -> Result<(), CliError> {
    eprint_line(&format!("patching {}, one after the other", listed(&run.nodes)))?;
    if is_confirmed {
        return Ok(());
    }
    if !is_person_present() {
        return Err(CliError::Usage("each service will pause while it moves; confirm with --yes".to_owned()));
    }

    match prompt_yes_no("Each service pauses while it moves. Begin?")? {
        true => Ok(()),
        false => Err(CliError::Ended("nothing was done".to_owned())),
    }
}

impl Patcher<'_> {
    async fn patch_all(&mut self) -> Result<(), CliError> {
        while let Some(node) = self.run.nodes.first().cloned() {
            self.advance(&node).await?;
        }
        self.move_back().await?;

        self.file.remove()?;
        eprint_line(&format!("patched {}; protection has returned", counted(self.run.done, "node")))
    }

    /// Takes the next step for the node. Each may be repeated, so a patch can be interrupted at any moment.
    async fn advance(&mut self, node: &NodeId) -> Result<(), CliError> {
        let next = match self.run.stage {
            Stage::Waiting => {
                self.wait_for_protection().await?;

                // Somebody may have taken it out of service since the patch began.
                if let Some(why) = selection::obstacle(&self.node(node).await?) {
                    return Err(CliError::Ended(format!("cannot patch {node}: {why}")));
                }
                Stage::Leaving
            }
            Stage::Leaving => {
                self.move_services_away(node).await?;
                self.start_maintenance(node).await?;
                self.wait_until(|status, tolerated| conditions::may_reboot(status, tolerated, node)).await?;
                self.run_command(node).await?
            }
            // This program has ended while the command ran, perhaps because the command has rebooted its machine.
            Stage::Running { boot } if self.boot_of(node).await? != boot => {
                Stage::Ran { boot, must_reboot: true }
            }
            Stage::Running { .. } => Stage::Leaving,
            Stage::Ran { boot, must_reboot } => {
                let has_rebooted = self.wait_for_return(node, boot).await?;
                if must_reboot && !has_rebooted {
                    return self.fail_command(format!(
                        "the command for {node} exited with 255, and {node} has not rebooted"
                    ));
                }
                Stage::Returning
            }
            Stage::Returning => {
                self.return_to_service(node).await?;
                self.run.nodes.remove(0);
                self.run.done += 1;
                Stage::Waiting
            }
        };
        self.enter(next)
    }

    fn enter(&mut self, stage: Stage) -> Result<(), CliError> {
        self.run.stage = stage;
        self.file.write(&self.run)
    }

    async fn move_services_away(&self, node: &NodeId) -> Result<(), CliError> {
        // A patch that was interrupted may have begun the moves.
        let leaves_node = |it: &ProblemLine| it.node.as_ref() == Some(node);
        self.wait_until(|status, tolerated| conditions::moves_ended(status, tolerated, leaves_node)).await?;

        let detail = self.node(node).await?;
        let instances = detail.residents();
        if instances.is_empty() {
            return Ok(());
        }

        // The node may have got other instances since the patch began.
        if let Some(why) = self.session.obstacle_to_move(&detail).await? {
            return Err(CliError::Ended(format!("cannot patch {node}: {why}")));
        }

        self.say(node, &format!("moving {} away", listed(instances)))?;
        let drain = DrainRequest { reason: self.run.reason.clone(), shutdown: None, end_users: false };
        let order = self.order(&format!("{}/drain", node_path(node)), &drain).await?;
        let names = Vec::from_iter(instances.iter().map(|it| it.as_str()));
        self.session.wait_for_parts(Some(self.wait), order.index, OrderKind::Move, &names).await.map(drop)
    }

    async fn start_maintenance(&self, node: &NodeId) -> Result<(), CliError> {
        let record = self.node(node).await?.record;

        // Its maintenance would tell the cluster that a person has unplugged it.
        if matches!(record.state, NodeState::Quarantined { .. }) {
            return Err(CliError::EndedWithHint {
                reason: format!("{node} has been fenced"),
                hint: format!("see `hactl explain node/{node}`, and release it"),
            });
        }
        if conditions::is_in_own_maintenance(&record, &self.run.reason)? {
            return Ok(());
        }

        self.say(node, "starting its maintenance")?;
        let on = ToggleRequest { on: true, reason: Some(self.run.reason.clone()), until: None };
        self.order(&format!("{}/maintenance", node_path(node)), &on).await?;
        Ok(())
    }

    async fn run_command(&mut self, node: &NodeId) -> Result<Stage, CliError> {
        let detail = self.node(node).await?;
        conditions::check_out_of_service(&detail, &self.run.reason)?;

        let (command, boot) =
            (command::for_node(&self.run.command, &detail.record.node)?, conditions::boot(&detail));
        self.enter(Stage::Running { boot })?;
        self.say(node, &format!("running {command}"))?;

        match command::run(&command)? {
            CommandEnd::Succeeded => Ok(Stage::Ran { boot, must_reboot: false }),
            CommandEnd::LostConnection => Ok(Stage::Ran { boot, must_reboot: true }),
            CommandEnd::Failed(status) => {
                self.fail_command(format!("the command for {node} failed ({status})"))
            }
        }
    }

    /// Ends the patch so that the command is run again when it is resumed.
    fn fail_command<T>(&mut self, reason: String) -> Result<T, CliError> {
        self.enter(Stage::Leaving)?;
        Err(CliError::Ended(reason))
    }

    /// Returns whether the node has rebooted since `boot`.
    async fn wait_for_return(&self, node: &NodeId, boot: Option<BootId>) -> Result<bool, CliError> {
        self.say(node, "waiting until it is back")?;

        let watch = RefCell::new(NodeReturn::after(boot));
        let poll = async || {
            let (detail, status) = (self.node(node).await, self.status().await);

            // The node may be the reason that no answer has come.
            let (detail, status) =
                detail.and_then(|it| Ok((it, status?))).inspect_err(|_| watch.borrow_mut().note_down())?;
            let progress = watch.borrow_mut().observe(&detail, &status, Instant::now());
            Ok(conditions::outage(&status, &self.run.tolerated).unwrap_or(progress))
        };
        self.session.wait(Some(self.wait), POLL_INTERVAL, poll).await?;
        Ok(watch.borrow().has_rebooted())
    }

    async fn return_to_service(&self, node: &NodeId) -> Result<(), CliError> {
        self.say(node, "returning it to service")?;

        let record = self.node(node).await?.record;
        let off = ToggleRequest { on: false, reason: None, until: None };
        if conditions::is_in_own_maintenance(&record, &self.run.reason)? {
            self.order(&format!("{}/maintenance", node_path(node)), &off).await?;
        }
        if record.cordoned {
            self.order(&format!("{}/cordon", node_path(node)), &off).await?;
        }
        self.wait_for_protection().await
    }

    async fn wait_for_protection(&self) -> Result<(), CliError> {
        self.wait_until(conditions::protection).await
    }

    /// `condition` gets the status, and the instances that do not hold the patch up.
    async fn wait_until(
        &self,
        condition: impl Fn(&ClusterStatus, &BTreeSet<InstanceId>) -> OrderProgress,
    ) -> Result<(), CliError> {
        let poll = async || Ok(condition(&self.status().await?, &self.run.tolerated));
        self.session.wait(Some(self.wait), POLL_INTERVAL, poll).await.map(drop)
    }

    /// Spreads the services of shared nodes out again, as they were.
    async fn move_back(&self) -> Result<(), CliError> {
        let returns =
            |it: &ProblemLine| it.instance.as_ref().is_some_and(|name| self.run.returns.contains_key(name));
        self.wait_until(|status, tolerated| conditions::moves_ended(status, tolerated, returns)).await?;

        for (instance, node) in &self.run.returns {
            let detail = self.session.find_instance(instance.as_str()).await?;
            if detail.is_none_or(|it| it.record.node == *node) {
                continue;
            }

            eprint_line(&format!("moving {instance} back to {node}"))?;
            let request =
                MoveRequest { reason: self.run.reason.clone(), to: Some(node.clone()), end_users: false };
            let order =
                self.order(&format!("/v1/instances/{}/move", segment(instance.as_str())), &request).await?;
            self.session
                .wait_for_order(Some(self.wait), order.index, OrderKind::Move, instance.as_str())
                .await?;
            self.wait_for_protection().await?;
        }
        Ok(())
    }

    fn say(&self, node: &NodeId, step: &str) -> Result<(), CliError> {
        let (number, total) = (self.run.done + 1, self.run.done + self.run.nodes.len());
        eprint_line(&format!("[{number}/{total}] {node}: {step}"))
    }

    /// Never forced: a patch that would cost more protection than one node's stops instead.
    async fn order(&self, path: &str, body: &impl Serialize) -> Result<Committed, ClientError> {
        self.session.client.order(Method::POST, path, body).await
    }

    async fn node(&self, node: &NodeId) -> Result<NodeDetail, ClientError> {
        self.session.client.get(&node_path(node)).await
    }

    async fn boot_of(&self, node: &NodeId) -> Result<Option<BootId>, ClientError> {
        Ok(conditions::boot(&self.node(node).await?))
    }

    async fn status(&self) -> Result<ClusterStatus, ClientError> {
        self.session.client.get("/v1/status").await
    }
}

fn node_path(node: &NodeId) -> String {
    format!("/v1/nodes/{}", segment(node.as_str()))
}
