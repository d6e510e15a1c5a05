//! `hactl policy`: read, test and change policies.
//!
//! This module does not judge policy values; [`Policy::validate`] does.

pub(crate) mod replay;

use crate::args::{Force, Watch, parse_duration};
use crate::output::{eprint_line, print_stdout};
use crate::render::{self, Screen};
use crate::session::{CliError, CliResult, Exit, Session, read_input, segment};
use clap::Subcommand;
use ha_api::base::document;
use ha_api::client::ClientError;
use ha_api::types::{
    Committed, DeletePolicyRequest, EffectivePolicy, InstanceLine, PolicyDetail, PolicyVersion,
    SetPolicyRequest, VersionStatus,
};
use ha_api::{ErrorCode, Problem};
use policies::{LintFinding, LogIndex, Millis, Policy, Preview};
use replay::ReplayArgs;
use reqwest::Method;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The editor used if neither VISUAL nor EDITOR is set, as in POSIX.
const EDITOR: &str = "vi";

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyVerb {
    /// List policies.
    #[command(after_help = "Example:\n  hactl policy list")]
    List(Watch),
    /// Print a policy in the format that `policy set -f` reads.
    #[command(
        after_help = "Example:\n  hactl policy get quick > quick.toml\n  hactl policy get quick --watch"
    )]
    Get {
        /// Policy name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Show which policy applies to an instance, and why.
    #[command(after_help = "Example:\n  hactl policy effective web")]
    Effective {
        /// Instance name.
        instance: String,
    },
    /// Check a policy file, or the active policies.
    ///
    /// A file is checked offline for unknown keys, bad values and contradictions. Without a file, the command lists features that the active
    /// policies need but providers lack, and exits with 1 if there are any.
    #[command(after_help = "Example:\n  hactl policy lint mine.toml\n  hactl policy lint")]
    Lint {
        /// The file; `-` is standard input.
        file: Option<PathBuf>,
    },
    /// Open a policy in $VISUAL or $EDITOR and apply your changes.
    ///
    /// Refused if someone else changed the policy in the meantime.
    #[command(after_help = "Example:\n  hactl policy edit quick --reason 'the new switches settle faster'")]
    Edit {
        /// Policy name.
        name: String,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
    /// Show who changed a policy, when and why.
    ///
    /// Newest first. Also works for deleted policies.
    #[command(
        after_help = "Example:\n  hactl policy history quick\n  hactl policy history quick -o json | jq '.[0].changes'"
    )]
    History {
        /// Policy name.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// Restore an earlier version of a policy.
    #[command(
        after_help = "Example:\n  hactl policy rollback quick --reason 'two false alarms since'\n  hactl policy rollback quick --to i4711 --reason 'as it was in May'"
    )]
    Rollback {
        /// Policy name; may be a deleted one.
        name: String,
        /// Version from `policy history` (default: the previous one).
        #[arg(long, value_name = "VERSION")]
        to: Option<policies::LogIndex>,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
    /// Delete an unused policy; `policy rollback` restores it.
    #[command(after_help = "Example:\n  hactl policy delete mine --reason 'nobody uses it'")]
    Delete {
        /// Policy name.
        name: String,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
        /// Only if it is still at this version (`policy list` shows it).
        #[arg(long, value_name = "VERSION")]
        check: Option<policies::LogIndex>,
    },
    /// Preview a policy change without applying it.
    ///
    /// Exits with 0 if nothing would change, 1 if something would, and 255 on error.
    #[command(
        after_help = "Example:\n  hactl policy plan quick detection.members_min=2 spares.differs_in=rack\n  hactl policy plan mine -f mine.toml"
    )]
    Plan {
        /// Policy name.
        name: String,
        /// section.key=value
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        changes: Vec<String>,
        /// Read the whole policy from a file.
        #[arg(short, long)]
        file: Option<PathBuf>,
    },
    /// Test a policy against recorded history.
    ///
    /// Replays the members' recorded observations under the active policies and under the candidate policy. Exits with 0 if both act alike,
    /// 1 if they differ, and 255 on error.
    #[command(
        after_help = "Example:\n  hactl policy replay mine.toml --since 30d\n  hactl policy replay mine.toml --name quick --since 7d -o json"
    )]
    Replay {
        /// Candidate policy file; `-` is standard input.
        file: PathBuf,
        /// The policy that the candidate would replace (default: the one that `policy get` named in the file's header, else `cautious`).
        #[arg(long)]
        name: Option<policies::PolicyId>,
        /// How far back to start, e.g. 12h, 30d.
        #[arg(long, value_parser = parse_duration, default_value = "30d")]
        since: Duration,
        /// Assumed failover duration, e.g. 90s (default: this cluster's median).
        #[arg(long, value_parser = parse_duration)]
        failover_takes: Option<Duration>,
    },
    /// Create a policy, change its keys, or replace it from a file.
    #[command(
        after_help = "Example:\n  hactl policy set quick detection.suspect_after=1s brakes.fences_in_flight_max=1 --reason 'INC-4711'\n  hactl policy set mine -f mine.toml --reason 'for the database'"
    )]
    Set {
        /// Policy name.
        name: String,
        /// section.key=value
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        changes: Vec<String>,
        /// Read the whole policy from a file.
        #[arg(short, long)]
        file: Option<PathBuf>,
        /// Only if it is still at this version (`policy list` shows it).
        #[arg(long, value_name = "VERSION")]
        check: Option<policies::LogIndex>,
        /// Reason, recorded in the policy's history.
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Validates a policy file offline.
pub(crate) fn lint(file: &Path) -> CliResult {
    let (name, text) = read_input(file)?;
    let policy = read(&name, &text)?;
    print_stdout(&format!("{name}: valid policy\n"))?;
    // Snapshot support cannot be checked offline: only the cluster knows which storage the policy's instances use.
    match policy.takeover.snapshot_max > Millis(0) || policy.backups.kept > 0 {
        true => print_stdout(
            "It needs volume snapshots. After setting it, run `hactl policy lint` to check storage support.\n",
        ),
        false => Ok(Exit::Success),
    }
}

impl Session {
    pub(crate) async fn policy(&self, verb: PolicyVerb) -> CliResult {
        match verb {
            PolicyVerb::List(watch) => {
                let screen = |list: &Vec<PolicyDetail>, screen: &Screen| render::policies(list, screen);
                self.show_or_watch(watch, "/v1/policies", screen).await
            }
            PolicyVerb::Get { name, watch } => {
                let path = format!("/v1/policies/{}", segment(&name));
                let screen = |detail: &PolicyDetail, _: &Screen| {
                    render::policy(detail).unwrap_or_else(|error| format!("cannot write TOML: {error}\n"))
                };
                self.show_or_watch(watch, &path, screen).await
            }
            PolicyVerb::Effective { instance } => {
                let path = format!("/v1/instances/{}/policy", segment(&instance));
                let effective: EffectivePolicy = self.client.get(&path).await?;
                self.print(&effective, |effective| {
                    render::effective_policy(effective)
                        .unwrap_or_else(|error| format!("cannot write TOML: {error}\n"))
                })
            }
            PolicyVerb::Lint { file: Some(file) } => lint(&file),
            PolicyVerb::Lint { file: None } => self.lint_in_force().await,
            PolicyVerb::Plan { name, changes, file } => {
                let planned = self.plan(&name, &changes, file.as_deref()).await;
                planned.map_err(|failure| CliError::NoResult(Box::new(failure)))
            }
            PolicyVerb::Set { name, changes, file, check, reason, force } => {
                let (changes, policy) = content(&changes, file.as_deref())?;
                let request = SetPolicyRequest { changes, policy, check, reason };
                self.change_policy(&name, &request, force.force).await
            }
            PolicyVerb::Edit { name, reason, force } => self.edit(&name, reason, force.force).await,
            PolicyVerb::History { name, watch } => {
                let screen =
                    |versions: &Vec<PolicyVersion>, screen: &Screen| render::policy_history(versions, screen);
                self.show_or_watch(watch, &history_path(&name), screen).await
            }
            PolicyVerb::Rollback { name, to, reason, force } => {
                self.roll_back(&name, to, &reason, force.force).await
            }
            PolicyVerb::Delete { name, reason, check, force } => {
                let path = format!("/v1/policies/{}", segment(&name));
                let deleting = DeletePolicyRequest { check, reason };
                let committed: Committed =
                    self.order_gated(Method::DELETE, &path, &deleting, force.force).await?;
                self.print(&committed, render::committed)
            }
            PolicyVerb::Replay { file, name, since, failover_takes } => {
                let replayed = self.replay(ReplayArgs { file, name, since, failover_takes }).await;
                replayed.map_err(|failure| CliError::NoResult(Box::new(failure)))
            }
        }
    }

    /// Lists the features that the active policies need but the storage lacks. Exits with 1 if there are any.
    async fn lint_in_force(&self) -> CliResult {
        let findings: Vec<LintFinding> = self.client.get("/v1/lint").await?;
        self.printer.print(&findings, |findings| render::policy_lint(findings, &self.printer.screen()))?;
        let coverage: policies::Coverage = self.client.get("/v1/coverage").await?;
        let mut notes = Vec::from_iter(render::power_on_only_warning(&coverage));
        if !coverage.needs_power_off.is_empty() || !coverage.move_limits.is_empty() {
            let policies: Vec<PolicyDetail> = self.client.get("/v1/policies").await?;
            let instances: Vec<InstanceLine> = self.client.get("/v1/instances").await?;
            notes.extend(render::isolation_notes(&coverage, &policies, &instances));
            notes.extend(render::move_notes(&coverage, &policies, &instances));
        }
        crate::session::follow::wait::ProgressLog::default().print(notes)?;
        Ok(if findings.is_empty() { Exit::Success } else { Exit::Negative })
    }

    async fn policy_detail(&self, name: &str) -> Result<PolicyDetail, CliError> {
        Ok(self.client.get(&format!("/v1/policies/{}", segment(name))).await?)
    }

    /// Previews a change. Exits with 1 if it would change anything.
    async fn plan(&self, name: &str, changes: &[String], file: Option<&Path>) -> CliResult {
        let id = name.parse().map_err(|error| CliError::Usage(format!("{error}")))?;
        let (changes, policy) = content(changes, file)?;
        let request = SetPolicyRequest { changes, policy, check: None, reason: String::new() };
        let path = format!("/v1/policies/{}/plan", segment(name));
        let preview: Preview = self.client.order(Method::POST, &path, &request).await?;
        self.printer.print(&preview, |preview| render::policy_plan(&id, preview, &self.printer.screen()))?;
        Ok(if preview.is_noop() { Exit::Success } else { Exit::Negative })
    }

    async fn change_policy(&self, name: &str, request: &SetPolicyRequest, force: bool) -> CliResult {
        let path = format!("/v1/policies/{}", segment(name));
        let committed: Committed = self.order_gated(Method::PUT, &path, request, force).await?;
        self.print(&committed, render::committed)
    }

    /// Restores an earlier version. Fails if the policy is changed concurrently.
    async fn roll_back(&self, name: &str, to: Option<LogIndex>, reason: &str, force: bool) -> CliResult {
        let versions: Vec<PolicyVersion> = self.client.get(&history_path(name)).await?;
        let target = match to {
            Some(to) => versions.iter().find(|known| known.version == to),
            // Default to the last replaced version. For a deleted policy, that is the version that was deleted.
            None => versions.iter().find(|known| known.became == VersionStatus::Replaced),
        };
        let Some(target) = target else {
            let what = to.map_or_else(|| "an earlier version".to_owned(), |to| format!("version {to}"));
            let message = format!("cannot find {what} of policy {name}");
            let hint = format!("run `hactl policy history {name}` to list the versions");
            return Err(ClientError::Refused(Problem::new(ErrorCode::NotThere, message, hint)).into());
        };
        let in_force = versions.first().filter(|newest| newest.became == VersionStatus::InForce);
        let request = SetPolicyRequest {
            changes: vec![],
            policy: Some(target.policy.clone()),
            check: Some(in_force.map_or(LogIndex(0), |newest| newest.version)),
            reason: format!("back to version {}: {reason}", target.version),
        };
        self.change_policy(name, &request, force).await
    }

    /// Opens the policy in an editor until the saved text is valid, like `kubectl edit`, then applies it. Fails if someone else changed the
    /// policy meanwhile. Edits are never lost.
    async fn edit(&self, name: &str, reason: String, force: bool) -> CliResult {
        let detail = self.policy_detail(name).await?;
        let draft = PolicyDraft::new(name, &toml(&detail)?)?;
        let policy = match draft.edit_until_valid() {
            Ok(policy) => policy,
            Err(failure) => return draft.keep(failure),
        };
        if policy == detail.policy {
            return print_stdout(&format!("policy {name} was not edited; nothing was changed\n"));
        }
        let check = Some(detail.version);
        let request = SetPolicyRequest { changes: vec![], policy: Some(policy), check, reason };
        match self.change_policy(name, &request, force).await {
            Ok(code) => Ok(code),
            Err(failure) => draft.keep(failure),
        }
    }
}

/// A document that is being edited, in a file that only its owner may read.
struct PolicyDraft(tempfile::NamedTempFile);

impl PolicyDraft {
    fn new(name: &str, text: &str) -> Result<Self, CliError> {
        let make = |error: std::io::Error| CliError::local("create a file to edit", &error);
        let prefix = format!("hactl-{}-", segment(name));
        let mut file = tempfile::Builder::new().prefix(&prefix).suffix(".toml").tempfile().map_err(make)?;
        file.write_all(text.as_bytes()).and_then(|()| file.flush()).map_err(make)?;
        Ok(PolicyDraft(file))
    }

    /// Reopens the editor until the policy is valid. Gives up if the same invalid text is saved twice.
    fn edit_until_valid(&self) -> Result<Policy, CliError> {
        let mut refused: Option<String> = None;
        loop {
            self.open_editor()?;
            let (_, text) = read_input(self.0.path())?;
            let typed: String =
                text.split_inclusive('\n').filter(|line| !line.starts_with(ERROR_PREFIX)).collect();
            match read("your edits", &typed) {
                Ok(policy) => return Ok(policy),
                Err(failure) if refused.as_ref() == Some(&typed) => return Err(failure),
                Err(failure) => {
                    let message = failure.to_string();
                    let error_lines: String =
                        message.lines().map(|line| format!("{ERROR_PREFIX}{line}\n")).collect();
                    std::fs::write(self.0.path(), error_lines + &typed)
                        .map_err(|error| CliError::local("write the file to edit", &error))?;
                    refused = Some(typed);
                }
            }
        }
    }

    fn open_editor(&self) -> Result<(), CliError> {
        let set = |name| std::env::var(name).ok().filter(|editor| !editor.trim().is_empty());
        let editor = set("VISUAL").or_else(|| set("EDITOR")).unwrap_or_else(|| EDITOR.to_owned());
        // Run it through the shell, because the variable may contain arguments (`code --wait`).
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{editor} \"$1\"")).arg("hactl").arg(self.0.path());
        let status = shell.status().map_err(|error| CliError::local("start the editor", &error))?;
        match status.success() {
            true => Ok(()),
            false => {
                Err(CliError::Usage(format!("the editor `{editor}` failed ({status}); nothing was changed")))
            }
        }
    }

    /// Keeps the file and returns `failure`.
    fn keep(self, failure: CliError) -> CliResult {
        eprint_line(&match self.0.keep() {
            Ok((_, path)) => format!("Your edits are saved in {}", path.display()),
            Err(error) => format!("Could not save your edits: {error}"),
        })?;
        Err(failure)
    }
}

fn history_path(name: &str) -> String {
    format!("/v1/policies/{}/history", segment(name))
}

/// Prefix of the error lines that `hactl` inserts into a draft.
const ERROR_PREFIX: &str = "#! ";

pub(crate) fn read(source: &str, text: &str) -> Result<Policy, CliError> {
    let policy: Policy = document::read(source, text).map_err(|error| CliError::Usage(error.to_string()))?;
    policy.validate().map_err(|message| CliError::Usage(format!("{source}: {message}")))?;
    Ok(policy)
}

fn toml(detail: &PolicyDetail) -> Result<String, CliError> {
    render::policy(detail).map_err(not_written)
}

fn not_written(error: impl std::error::Error) -> CliError {
    CliError::local("write TOML", &error)
}

/// Single keys with their values, or the whole content of a file.
type PolicyInput = (Vec<(String, String)>, Option<Policy>);

fn content(changes: &[String], file: Option<&Path>) -> Result<PolicyInput, CliError> {
    let Some(file) = file else { return Ok((split(changes)?, None)) };
    let (source, text) = read_input(file)?;
    Ok((vec![], Some(read(&source, &text)?)))
}

fn split(changes: &[String]) -> Result<Vec<(String, String)>, CliError> {
    let split = |change: &String| match change.split_once('=') {
        // A leader of an earlier release knows only the stored names.
        Some((key, value)) => Ok((policies::stored_key(key.trim()).to_owned(), value.trim().to_owned())),
        None => Err(CliError::Usage(format!("{change:?} is not section.key=value"))),
    };
    changes.iter().map(split).collect()
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("policy delete", Api("delete", "/v1/policies/{name}")),
        ("policy edit", Api("put", "/v1/policies/{name}")),
        ("policy effective", Api("get", "/v1/instances/{name}/policy")),
        ("policy get", Api("get", "/v1/policies/{name}")),
        ("policy history", Api("get", "/v1/policies/{name}/history")),
        (
            "policy lint",
            Own(
                "`Unable`, a list: `policy`, `instance`, `check` (the feature and its provider), `why`; with a file, one line of text",
            ),
        ),
        ("policy list", Api("get", "/v1/policies")),
        (
            "policy plan",
            Own(
                "`Preview`: `version`, `new`, `changes` (`key`, `old`, `new`), `instances`, and `before` and `after` of what would change in `protected`, `verdicts`, `fences`, `covers`, `losses`; `unable` (features that the storage lacks, if any)",
            ),
        ),
        (
            "policy replay",
            Own(
                "`Replayed`: `candidate`, `missing`, `failover_takes`, and `replay` with `members`, `in_force`, `candidate`, `differences`, `downtime_ms`, `notes`",
            ),
        ),
        ("policy rollback", Api("put", "/v1/policies/{name}")),
        ("policy set", Api("put", "/v1/policies/{name}")),
    ]
};
