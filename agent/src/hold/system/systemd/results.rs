//! How a job or a unit has ended. systemd's words are parsed here, and only those have a variant on which a decision rests.

/// The result in the signal `JobRemoved`; see org.freedesktop.systemd1(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JobResult {
    Done,
    Skipped,
    Canceled,
    /// The [`UnitResult`] says why.
    Failed,
    Other(String),
}

/// A unit's property `Result`; see `$SERVICE_RESULT` in systemd.exec(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnitResult {
    Success,
    ExitCode,
    /// systemd could not start the unit's program.
    Resources,
    StartLimitHit,
    OomKill,
    Other(String),
}

impl JobResult {
    pub(super) fn parse(word: String) -> JobResult {
        let known = [JobResult::Done, JobResult::Skipped, JobResult::Canceled, JobResult::Failed];
        known.into_iter().find(|it| it.as_str() == word).unwrap_or(JobResult::Other(word))
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            JobResult::Done => "done",
            JobResult::Skipped => "skipped",
            JobResult::Canceled => "canceled",
            JobResult::Failed => "failed",
            JobResult::Other(word) => word,
        }
    }
}

impl UnitResult {
    pub(super) fn parse(word: String) -> UnitResult {
        let known = [
            UnitResult::Success,
            UnitResult::ExitCode,
            UnitResult::Resources,
            UnitResult::StartLimitHit,
            UnitResult::OomKill,
        ];
        known.into_iter().find(|it| it.as_str() == word).unwrap_or(UnitResult::Other(word))
    }

    fn as_str(&self) -> &str {
        match self {
            UnitResult::Success => "success",
            UnitResult::ExitCode => "exit-code",
            UnitResult::Resources => "resources",
            UnitResult::StartLimitHit => "start-limit-hit",
            UnitResult::OomKill => "oom-kill",
            UnitResult::Other(word) => word,
        }
    }

    /// Says how `unit` has ended, and where to look.
    pub(crate) fn describe(&self, unit: &str) -> String {
        let how = match self {
            UnitResult::Success => "has ended".to_owned(),
            UnitResult::ExitCode
            | UnitResult::Resources
            | UnitResult::StartLimitHit
            | UnitResult::OomKill
            | UnitResult::Other(_) => {
                format!("has failed ({})", self.as_str())
            }
        };
        format!("{unit} {how}; see `journalctl -u {unit}`")
    }
}
