//! `hactl policy replay`: shows what another policy would have done differently.
//!
//! The replay runs in the client, because it needs all members' flight records in one place and must not load any member.
//! [`policies::query::replay`] interprets the records.

use crate::render::{self, ReplayOutput};
use crate::session::{CliError, CliResult, Exit, Session, read_input};
use ha_api::base::time;
use ha_api::client::ClientError;
use ha_api::types::{FailoverLine, MemberLine, MemberList, PolicyDetail};
use policies::detect::flight::FlightEntry;
use policies::query::replay::{self, BadReplay, ReplayParams};
use policies::{MemberId, Millis, Phase, PolicyId, Wall, causes};
use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

/// Maximum size of one member's flight record: half its default disk limit, and far more than a replay accepts.
const RECORD_BYTES_MAX: usize = 512 << 20;
/// Assumed failover duration if none has been measured. A server's POST accounts for most of it.
const DEFAULT_FAILOVER_TIME: Millis = Millis(120_000);
const SINCE_MAX: Duration = Duration::from_secs(3650 * 86_400);

pub(crate) struct ReplayArgs {
    pub(crate) file: PathBuf,
    /// The policy that the candidate would replace.
    pub(crate) name: Option<PolicyId>,
    /// How long ago to begin.
    pub(crate) since: Duration,
    pub(crate) failover_takes: Option<Duration>,
}

/// The flight records of the reachable members, and the reasons why the others are missing.
type FetchedRecords = (Vec<(MemberId, Vec<u8>)>, Vec<(MemberId, String)>);

impl Session {
    /// Exits with 0 if both policies would have acted alike, otherwise with 1.
    pub(crate) async fn replay(&self, args: ReplayArgs) -> CliResult {
        let (source, text) = read_input(&args.file)?;
        let candidate = crate::session::policy::read(&source, &text)?;
        let members: MemberList = self.client.get("/v1/members").await?;
        let in_force: Vec<PolicyDetail> = self.client.get("/v1/policies").await?;
        let name = match args.name.or_else(|| origin(&text, &in_force)) {
            Some(name) => name,
            None => policies::DEFAULT_POLICY.parse().map_err(|error| CliError::Usage(format!("{error}")))?,
        };
        if in_force.iter().any(|it| it.name == name && it.instances == 0) {
            progress(&format!(
                "warning: no instance uses policy {name}; choose the one to replace with --name"
            ))?;
        }
        let ago = u64::try_from(args.since.min(SINCE_MAX).as_millis()).unwrap_or(0);
        let since = Wall(time::system_now().0.saturating_sub(ago));
        let (failover_takes, failovers_measured) = self.failover_takes(args.failover_takes).await?;
        let (recordings, mut missing) = self.fetch_records(&members.members, since).await?;
        let voters = members.members.iter().filter(|member| member.voter).count();
        let trial = ReplayParams {
            in_force: in_force.into_iter().map(|detail| (detail.name, detail.policy)).collect(),
            name,
            candidate,
            voters: u32::try_from(voters).unwrap_or(u32::MAX),
            since,
            failover_takes,
        };
        let replay = play(&trial, &recordings, &mut missing)?;
        let code = if replay.differs() { Exit::Negative } else { Exit::Success };
        let replayed =
            ReplayOutput { candidate: source, missing, failover_takes, failovers_measured, replay };
        self.print(&replayed, |replayed| render::replay_report(replayed, &self.printer.screen()))?;
        Ok(code)
    }

    /// Returns the failover duration (given, else the measured median, else a default) and the number of samples.
    async fn failover_takes(&self, given: Option<Duration>) -> Result<(Millis, usize), CliError> {
        if let Some(given) = given {
            return Ok((Millis(u64::try_from(given.as_millis()).unwrap_or(u64::MAX)), 0));
        }
        let failovers: Vec<FailoverLine> = self.client.get("/v1/failovers").await?;
        let done = failovers.iter().filter(|line| line.phase == Phase::Done && line.instance.is_some());
        let mut took: Vec<Millis> = done.map(|line| line.entered.since(line.at)).collect();
        took.sort_unstable();
        Ok(took.get(took.len() / 2).map_or((DEFAULT_FAILOVER_TIME, 0), |median| (*median, took.len())))
    }

    async fn fetch_records(&self, members: &[MemberLine], since: Wall) -> Result<FetchedRecords, CliError> {
        let (mut recordings, mut missing) = (vec![], vec![]);
        for member in members.iter().filter(|member| member.voter) {
            match self.fetch_record(&member.api, since).await {
                Ok(recording) => {
                    progress(&format!(
                        "{} ({}): {} kB of records",
                        member.id,
                        member.api,
                        recording.len() / 1000
                    ))?;
                    recordings.push((member.id, recording));
                }
                Err(reason) => {
                    progress(&format!("{} ({}): no record: {reason}", member.id, member.api))?;
                    missing.push((member.id, reason));
                }
            }
        }
        Ok((recordings, missing))
    }

    async fn fetch_record(&self, api: &str, since: Wall) -> Result<Vec<u8>, String> {
        let describe = |error: ClientError| causes(&error);
        let stream = self.client.stream_from(api, &format!("/v1/flight?since={}", since.0)).await;
        let (mut stream, mut recording) = (stream.map_err(describe)?, vec![]);
        loop {
            let chunk = tokio::time::timeout(self.timeout(), stream.chunk()).await;
            let chunk = chunk.map_err(|_| "the transfer was interrupted".to_owned())?;
            let Some(chunk) = chunk.map_err(|error| causes(&error))? else { return Ok(recording) };
            if recording.len() + chunk.len() > RECORD_BYTES_MAX {
                return Err(format!("more than {RECORD_BYTES_MAX} bytes; use a shorter --since"));
            }
            recording.extend_from_slice(&chunk);
        }
    }
}

/// The policy that `policy get` or `policy effective` named in the file's header, if this cluster has it.
fn origin(text: &str, in_force: &[PolicyDetail]) -> Option<PolicyId> {
    let (name, _) = text.lines().find_map(|line| line.strip_prefix("# policy ")?.split_once(", version "))?;
    in_force.iter().map(|it| &it.name).find(|it| it.as_str() == name).cloned()
}

/// Replays the flight records. An unreadable record ends that member's input and is reported in `missing`.
fn play(
    trial: &ReplayParams,
    recordings: &[(MemberId, Vec<u8>)],
    missing: &mut Vec<(MemberId, String)>,
) -> Result<replay::Replay, CliError> {
    let decode_errors = DecodeErrors::default();
    let non_empty = recordings.iter().filter(|(_, recording)| !recording.is_empty());
    let records = replay::in_order(
        non_empty.map(|(member, recording)| (*member, records(*member, recording, &decode_errors))),
    );
    let replay = replay::replay(trial, records).map_err(|error| match error {
        BadReplay::NoSuchPolicy(..) | BadReplay::TooManyRecords => CliError::Usage(error.to_string()),
        BadReplay::TooManyMembers | BadReplay::TooFewMembers { .. } => CliError::local("replay", &error),
    })?;
    let empty = recordings.iter().filter(|(_, recording)| recording.is_empty());
    missing.extend(empty.map(|(member, _)| (*member, "it has no records for this period".to_owned())));
    missing.extend(decode_errors.into_inner());
    Ok(replay)
}

/// The members whose flight record ends in undecodable data, each with the error.
type DecodeErrors = RefCell<Vec<(MemberId, String)>>;

fn records<'a>(
    member: MemberId,
    recording: &'a [u8],
    decode_errors: &'a DecodeErrors,
) -> impl Iterator<Item = FlightEntry> + 'a {
    let mut rest = recording;
    std::iter::from_fn(move || {
        FlightEntry::decode(&mut rest).unwrap_or_else(|error| {
            rest = &[];
            decode_errors.borrow_mut().push((member, format!("incomplete: {error}")));
            None
        })
    })
}

/// Prints progress to standard error, because the result goes to standard output.
fn progress(text: &str) -> Result<(), CliError> {
    crate::output::eprint_line(text)
}
