//! A cluster of real members, set up and operated as a user would.
//!
//! Why it exists: every rig starts its members here; scripts do so through the program `cluster`.
//! What it never does: decide or repair anything.

use super::environment::{BeforeRun, MemberPlacement};
use super::error::{HarnessError, system};
use super::process::{Process, ProcessSpawner, answer, answer_if};
use super::wait::{LOOK_EVERY, WaitStatus, until};
use super::work_dir::WorkDir;
use ha_api::client::context::Context;
use ha_api::client::{Client, ClientError};
use ha_api::types::{ConsoleInputRequest, MemberList};
use policies::{MemberId, causes};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

/// The name of the rigs' clusters.
pub const CLUSTER_NAME: &str = "demo";
/// For members that are processes of this computer. A new leader is there within 1.5 s.
const NATIVE: PollTiming = PollTiming {
    look_every: LOOK_EVERY,
    patience: Duration::from_secs(5),
    patience_with_one: Duration::from_secs(1),
};
/// From the start of a member to its first answer, on a busy computer.
const START_MAX: Duration = Duration::from_secs(20);

/// The polling interval and timeouts for requests to the members.
#[derive(Clone, Copy, Debug)]
pub struct PollTiming {
    /// Pause between two looks at them.
    pub look_every: Duration,
    /// How long a question looks for a member that can answer it.
    pub patience: Duration,
    /// How long a question to one certain member looks for it.
    pub patience_with_one: Duration,
}

pub struct Cluster {
    pub pace: PollTiming,
    dir: PathBuf,
    supervisord: PathBuf,
    hactl: PathBuf,
    context: PathBuf,
    starter: ProcessSpawner,
    seats: BTreeMap<MemberId, MemberPlacement>,
    members: BTreeMap<MemberId, Process>,
    /// How often each member was started.
    lives: BTreeMap<MemberId, u32>,
    client: Client,
}

impl Cluster {
    /// Makes a cluster in `dir` and waits until all its members vote.
    pub async fn start(
        home: &WorkDir,
        name: &str,
        dir: &Path,
        starter: &ProcessSpawner,
        seats: BTreeMap<MemberId, MemberPlacement>,
        before_run: BeforeRun,
    ) -> Result<Cluster, HarnessError> {
        make_directories(&home.program("ha-supervisord"), name, dir, &seats).await?;
        before_run(dir)?;
        let mut cluster = Cluster::at(home, dir, starter, seats, NATIVE)?;
        for id in cluster.seats.keys().copied().collect::<Vec<_>>() {
            cluster.run(id).await?;
        }
        cluster.gather().await?;
        Ok(cluster)
    }

    /// The cluster whose operator's files are in `dir/m1`. Starts no member.
    pub fn at(
        home: &WorkDir,
        dir: &Path,
        starter: &ProcessSpawner,
        seats: BTreeMap<MemberId, MemberPlacement>,
        pace: PollTiming,
    ) -> Result<Cluster, HarnessError> {
        let (supervisord, hactl) = (home.program("ha-supervisord"), home.program("hactl"));
        let context = dir.join("m1/hactl.toml");
        let client = open(&context, pace.patience)?;
        let (dir, starter) = (dir.to_owned(), starter.clone());
        let (members, lives) = (BTreeMap::new(), BTreeMap::new());
        Ok(Cluster { pace, dir, supervisord, hactl, context, starter, seats, members, lives, client })
    }

    /// Starts the process of a member that does not run.
    pub async fn run(&mut self, id: MemberId) -> Result<(), HarnessError> {
        let Some(seat) = self.seats.get(&id) else {
            return Err(HarnessError::Unexpected(format!("cannot start {id}: it has no ports assigned")));
        };
        *self.lives.entry(id).or_default() += 1;
        let (name, log, dir) = (format!("member {id}"), self.newest_log(id), self.dir.join(id.to_string()));
        let args = ["run".as_ref(), "--dir".as_ref(), dir.as_os_str()];
        let member = self.starter.start(&name, &self.supervisord, args, &seat.around, log).await?;
        self.members.insert(id, member);
        Ok(())
    }

    /// Waits for the first member to lead and adds the others.
    async fn gather(&mut self) -> Result<(), HarnessError> {
        let log = self.log(MemberId(1));
        until("member 1 to lead", START_MAX, &log, async || self.has_leader().await).await?;
        for (id, addresses) in self.seats.iter().filter(|(id, _)| id.0 != 1) {
            let (member, api) = (addresses.member.to_string(), addresses.api.to_string());
            let id = id.0.to_string();
            let add = ["member", "add", &id, "--member-addr", &member, "--api-addr", &api];
            self.hactl(add).await?;
        }
        until("all members to vote", START_MAX, &log, async || {
            self.check()?;
            Ok(match self.members_seen().await {
                Ok(seen) if seen.members.iter().filter(|member| member.voter).count() == self.seats.len() => {
                    WaitStatus::There(())
                }
                Ok(seen) => WaitStatus::NotYet(format!("{} members", seen.members.len())),
                Err(error) => WaitStatus::NotYet(causes(&error)),
            })
        })
        .await
    }

    async fn has_leader(&mut self) -> Result<WaitStatus<()>, HarnessError> {
        self.check()?;
        Ok(match self.leader().await {
            Ok(Some(_)) => WaitStatus::There(()),
            Ok(None) => WaitStatus::NotYet("no leader".to_owned()),
            Err(error) => WaitStatus::NotYet(causes(&error)),
        })
    }

    pub async fn hactl<'a>(&self, args: impl IntoIterator<Item = &'a str>) -> Result<String, HarnessError> {
        let context = self.context.to_string_lossy();
        answer(&self.hactl, args, &[("HACTL_CONFIG", &context)]).await
    }

    /// What `hactl status` prints, whatever problems the cluster has.
    pub async fn hactl_status(&self) -> Result<String, HarnessError> {
        // It exits with 1 both if the cluster has a problem and if it fails itself. In the second case it writes only to stderr.
        let has_answered = |output: &Output| output.status.code().is_some() && !output.stdout.is_empty();
        let context = self.context.to_string_lossy();
        answer_if(has_answered, &self.hactl, ["status"], &[("HACTL_CONFIG", &context)]).await
    }

    pub async fn get<A: DeserializeOwned>(&self, doing: &'static str, path: &str) -> Result<A, HarnessError> {
        // Boxed, or the rigs' futures nest deeper than the compiler's recursion limit.
        Box::pin(self.client.get(path)).await.map_err(|source| HarnessError::Cluster { doing, source })
    }

    /// What the leader has captured of a node's console.
    pub async fn console(&self, node: &str) -> Result<String, HarnessError> {
        let failed = |source| HarnessError::Cluster { doing: "query a console", source };
        let answer = self.client.stream(&format!("/v1/nodes/{node}/console")).await.map_err(failed)?;

        let broken = |error| HarnessError::Unexpected(format!("cannot read the console of {node}: {error}"));
        answer.text().await.map_err(broken)
    }

    /// Sends input to a node's console. Fails while the leader is not connected to it.
    pub async fn type_on_console(&self, node: &str, text: &str) -> Result<(), HarnessError> {
        let path = format!("/v1/nodes/{node}/console");
        let input = ConsoleInputRequest { text: text.to_owned() };

        let sent = Box::pin(self.client.order_no_content(reqwest::Method::POST, &path, &input)).await;
        sent.map_err(|source| HarnessError::Cluster { doing: "type on a console", source })
    }

    async fn members_seen(&self) -> Result<MemberList, HarnessError> {
        self.get("list the members", "/v1/members").await
    }

    /// Who leads, as the first member that answers sees it.
    pub async fn leader(&self) -> Result<Option<MemberId>, HarnessError> {
        let seen = self.members_seen().await?;
        Ok(seen.members.iter().find(|member| member.leader).map(|member| member.id))
    }

    /// A client for each member that asks this member only.
    pub fn clients(&self) -> Result<Vec<Arc<Client>>, HarnessError> {
        let home = self.dir.join("m1");
        let open_one = |(id, addresses): (&MemberId, &MemberPlacement)| {
            let context = Context {
                endpoints: vec![format!("https://{}", addresses.api)],
                ca: home.join("ca.pem"),
                cert: Some(home.join("admin.pem")),
                key: Some(home.join("admin.key")),
                token_file: None,
            };
            let path = self.dir.join(format!("only-{id}.toml"));
            let text = toml::to_string(&context).map_err(|error| {
                HarnessError::Unexpected(format!("cannot write {}: {error}", path.display()))
            })?;
            std::fs::write(&path, text).map_err(system(format!("write {}", path.display())))?;
            open(&path, self.pace.patience_with_one).map(Arc::new)
        };
        self.seats.iter().map(open_one).collect()
    }

    /// Kills a member as a power failure would.
    pub async fn kill(&mut self, id: MemberId) -> Result<(), HarnessError> {
        match self.members.remove(&id) {
            Some(mut member) => member.kill().await,
            None => Err(HarnessError::Unexpected(format!("cannot kill {id}: it is not running"))),
        }
    }

    /// Makes sure that all members still run.
    pub fn check(&mut self) -> Result<(), HarnessError> {
        self.members.values_mut().try_for_each(Process::check)
    }

    /// Gives up the members that have ended, each with how it ended.
    pub fn bury(&mut self) -> Vec<(MemberId, String)> {
        let mut ended = Vec::new();
        self.members.retain(|id, member| match member.check() {
            Ok(()) => true,
            Err(HarnessError::Ended { status, .. }) => {
                ended.push((*id, status));
                false
            }
            Err(error) => {
                ended.push((*id, causes(&error)));
                false
            }
        });
        ended
    }

    pub fn pid(&self, id: MemberId) -> Option<u32> {
        self.members.get(&id)?.pid()
    }

    pub fn logs(&self) -> BTreeMap<MemberId, PathBuf> {
        self.seats.keys().map(|id| (*id, self.log(*id))).collect()
    }

    fn log(&self, id: MemberId) -> PathBuf {
        self.dir.join(format!("{id}.log"))
    }

    /// The log of a member's newest life: each has its own, so that a later one does not hide why an earlier one ended.
    pub fn newest_log(&self, id: MemberId) -> PathBuf {
        self.log_of(id, self.lives.get(&id).copied().unwrap_or(1))
    }

    fn log_of(&self, id: MemberId, life: u32) -> PathBuf {
        match life {
            0 | 1 => self.log(id),
            life => self.dir.join(format!("{id}-{life}.log")),
        }
    }

    /// The logs of all members in all their lives.
    pub fn all_logs(&self) -> Vec<PathBuf> {
        let of = |(id, lives): (&MemberId, &u32)| {
            let (id, lives) = (*id, *lives);
            (1..=lives).map(move |life| self.log_of(id, life))
        };
        self.lives.iter().flat_map(of).collect()
    }

    pub fn heartbeat_addresses(&self) -> Vec<String> {
        self.seats.values().map(|addresses| addresses.heartbeat.to_string()).collect()
    }

    /// The file that tells `hactl` where the cluster is.
    pub fn context(&self) -> &Path {
        &self.context
    }

    pub fn into_processes(self) -> impl Iterator<Item = Process> {
        self.members.into_values()
    }
}

/// `init` for the first member, `invite` and `join` for the others.
async fn make_directories(
    supervisord: &Path,
    name: &str,
    dir: &Path,
    addresses: &BTreeMap<MemberId, MemberPlacement>,
) -> Result<(), HarnessError> {
    let text = |path: PathBuf| path.to_string_lossy().into_owned();
    let first = text(dir.join("m1"));
    for (id, addresses) in addresses {
        let (own, number) = (text(dir.join(id.to_string())), id.0.to_string());
        let flags = addresses.flags();
        let flags = flags.iter().map(String::as_str);
        if id.0 == 1 {
            let init = ["init", "--dir", &own, "--id", &number, "--cluster", name];
            answer(supervisord, init.into_iter().chain(flags), &[]).await?;
        } else {
            let bundle = text(dir.join(format!("{id}.bundle")));
            let invite = ["invite", "--dir", &first, "--id", &number, "--out", &bundle];
            answer(supervisord, invite.into_iter().chain(flags), &[]).await?;
            answer(supervisord, ["join", "--dir", &own, "--bundle", &bundle], &[]).await?;
            // It holds keys, and it was used.
            std::fs::remove_file(&bundle).map_err(system(format!("remove {bundle}")))?;
        }
    }
    Ok(())
}

fn open(context: &Path, patience: Duration) -> Result<Client, HarnessError> {
    let doing = "set up the cluster client";
    Client::open(context, patience).map_err(|source: ClientError| HarnessError::Cluster { doing, source })
}
