//! What systemd and the control groups show of one unit that a service names.

use std::collections::BTreeSet;
use vocabulary::UnitName;

/// A unit together with its *members*: the units that it starts, such as a target's services or a timer's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitReading {
    pub members: BTreeSet<UnitName>,
    /// A target is active only while the members that should keep running do.
    pub activity: Activity,
    /// Differs for each start of the unit.
    pub invocation: String,
    /// The unit or a member that is active, is about to start, or still has a process.
    pub in_use: Option<UnitName>,
    pub last_stop: LastStop,
    /// How often systemd has restarted the unit and its members by itself. A start by anybody else resets a unit's share.
    pub restarts: u32,
    /// The unit, or the member that keeps it from being active, is down or stopping because somebody asked systemd to stop it, and nothing
    /// has failed. False if it has ended by itself, with whatever exit code.
    pub was_stopped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Activity {
    Active,
    Activating,
    Deactivating,
    /// Contains a message that says how the unit ended.
    Down(String),
}

/// What systemd still shows of the last stop of a unit and its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LastStop {
    /// Neither the unit nor a member is in the state `failed`: it runs, has stopped cleanly, or `systemctl reset-failed` was run.
    Clean,
    /// A stop command of this unit or member has failed or timed out.
    Failed(UnitName),
    /// The unit or a member is in the state `failed`, and no stop command shows a failure. A reload erases those results, so this does
    /// not cancel an earlier [`LastStop::Failed`].
    NotShown,
}

impl UnitReading {
    /// A unit that has never run.
    pub fn inactive(unit: &UnitName) -> UnitReading {
        UnitReading {
            members: BTreeSet::new(),
            activity: Activity::Down(format!("{unit} is not running; see `systemctl status {unit}`")),
            invocation: String::new(),
            in_use: None,
            last_stop: LastStop::Clean,
            restarts: 0,
            was_stopped: false,
        }
    }
}
