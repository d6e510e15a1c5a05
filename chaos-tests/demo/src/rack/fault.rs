//! What can go wrong in the rack, as values that travel over its control API and come from its command line.
//!
//! Why it exists: one list of faults for the demo, the tests and whoever plays with it.
//! What it never does: it carries nothing out.

use fencing::ipmi::Firmware;
use policies::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A cable of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Path {
    /// First network card: heartbeats, probes.
    A,
    /// Second network card: heartbeats, probes.
    B,
    /// Both network cards.
    All,
    /// The way to the storage array. Its sessions stall, they do not end.
    Storage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "fault", deny_unknown_fields)]
pub enum Fault {
    /// The power button: on.
    PowerOn,
    /// The power button held: off.
    PowerOff,
    /// Everything stands still for good, the kernel answers nothing; only power helps.
    Hang,
    /// The kernel panics: programs gone, power on.
    Panic {
        /// The panic hook still sends a farewell.
        gasp: bool,
    },
    /// Everything stands still, for a while: [`Fault::Thaw`] lets it go on as if nothing had happened.
    Freeze,
    /// Ends a freeze.
    Thaw,
    /// Only the agent stands still: the machine works, but looks dead.
    StopAgent,
    /// Machine and BMC lose their supply.
    PowerLoss,
    /// A cable is pulled.
    CutNic { path: Path },
    /// All cables are plugged in, the supply is back, the BMC is itself. A machine that lost its supply stays off.
    Heal,
    /// The BMC, or the power behind it, begins to behave like this.
    #[serde(rename = "bmc-mood")]
    BmcBehavior {
        #[serde(rename = "mood")]
        change: BehaviorChange,
    },
}

/// Whether the power follows the BMC's commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PowerFaultMode {
    #[default]
    Honest,
    /// It accepts "off" and then reports "off" while the machine runs on.
    Lying,
    /// It reports "off" whatever the power is, and obeys.
    ReadsOff,
    /// It accepts "off", does nothing and reports "on".
    IgnoresOff,
    /// It accepts every command, but the operating system does not listen to the power button.
    IgnoresSoft,
    /// It refuses every power command.
    Refuses,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BmcBehavior {
    /// It answers nothing at all.
    pub dead: bool,
    /// Each answer takes this long.
    pub reply_delay: Millis,
    /// Switching off takes this long after the command was accepted, or the operating system has shut down.
    pub off_delay: Millis,
    pub honesty: PowerFaultMode,
    /// Sessions at the same time.
    pub sessions_max: usize,
    /// Whose habits it has.
    #[serde(default)]
    pub firmware: Firmware,
}

/// Sessions that a BMC allows at once. Real ones allow 4 to 15 (Intel S1600JP, technical product specification).
pub const SESSIONS_MAX: usize = 15;

impl Default for BmcBehavior {
    fn default() -> Self {
        BmcBehavior {
            dead: false,
            reply_delay: Millis(0),
            off_delay: Millis(0),
            honesty: PowerFaultMode::Honest,
            sessions_max: SESSIONS_MAX,
            firmware: Firmware::Plain,
        }
    }
}

/// A change to one aspect of a BMC's behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "mood", content = "value")]
pub enum BehaviorChange {
    /// Well-behaved in every respect.
    Ok,
    Dead,
    Slow(Millis),
    OffDelay(Millis),
    Lying,
    ReadsOff,
    IgnoreOff,
    IgnoreSoft,
    Refuse,
    Sessions(usize),
    Firmware(Firmware),
}

impl BmcBehavior {
    pub fn change(&mut self, change: BehaviorChange) {
        match change {
            BehaviorChange::Ok => *self = BmcBehavior::default(),
            BehaviorChange::Dead => self.dead = true,
            BehaviorChange::Slow(delay) => self.reply_delay = delay,
            BehaviorChange::OffDelay(delay) => self.off_delay = delay,
            BehaviorChange::Lying => self.honesty = PowerFaultMode::Lying,
            BehaviorChange::ReadsOff => self.honesty = PowerFaultMode::ReadsOff,
            BehaviorChange::IgnoreOff => self.honesty = PowerFaultMode::IgnoresOff,
            BehaviorChange::IgnoreSoft => self.honesty = PowerFaultMode::IgnoresSoft,
            BehaviorChange::Refuse => self.honesty = PowerFaultMode::Refuses,
            BehaviorChange::Sessions(max) => self.sessions_max = max,
            BehaviorChange::Firmware(firmware) => self.firmware = firmware,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is no mood: use ok, dead, slow[=200ms], off-delay[=1s], lying, reads-off, ignore-off, ignore-soft, refuse, \
     sessions[=1] or firmware=plain|openbmc|openbmc-loaded|supermicro-x9|weak"
)]
pub struct BadBehaviorChange {
    text: String,
}

impl FromStr for BehaviorChange {
    type Err = BadBehaviorChange;
    fn from_str(text: &str) -> Result<Self, BadBehaviorChange> {
        let bad = || BadBehaviorChange { text: text.chars().take(40).collect() };
        let (word, value) = match text.split_once('=') {
            Some((word, value)) => (word, Some(value)),
            None => (text, None),
        };
        let length = |default| value.map_or(Ok(default), |value| value.parse().map_err(|_| bad()));
        match (word, value) {
            ("ok", None) => Ok(BehaviorChange::Ok),
            ("dead", None) => Ok(BehaviorChange::Dead),
            ("reads-off", None) => Ok(BehaviorChange::ReadsOff),
            ("lying", None) => Ok(BehaviorChange::Lying),
            ("ignore-off", None) => Ok(BehaviorChange::IgnoreOff),
            ("ignore-soft", None) => Ok(BehaviorChange::IgnoreSoft),
            ("refuse", None) => Ok(BehaviorChange::Refuse),
            ("slow", _) => length(Millis(200)).map(BehaviorChange::Slow),
            ("off-delay", _) => length(Millis::secs(1)).map(BehaviorChange::OffDelay),
            ("sessions", None) => Ok(BehaviorChange::Sessions(1)),
            ("sessions", Some(value)) => value.parse().map(BehaviorChange::Sessions).map_err(|_| bad()),
            ("firmware", Some(name)) => Firmware::ALL
                .into_iter()
                .find(|it| it.name() == name)
                .map(BehaviorChange::Firmware)
                .ok_or_else(bad),
            _ => Err(bad()),
        }
    }
}

impl fmt::Display for BehaviorChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BehaviorChange::Ok => write!(f, "ok"),
            BehaviorChange::ReadsOff => write!(f, "reads-off"),
            BehaviorChange::Dead => write!(f, "dead"),
            BehaviorChange::Slow(delay) => write!(f, "slow={delay}"),
            BehaviorChange::OffDelay(delay) => write!(f, "off-delay={delay}"),
            BehaviorChange::Lying => write!(f, "lying"),
            BehaviorChange::IgnoreOff => write!(f, "ignore-off"),
            BehaviorChange::IgnoreSoft => write!(f, "ignore-soft"),
            BehaviorChange::Refuse => write!(f, "refuse"),
            BehaviorChange::Sessions(max) => write!(f, "sessions={max}"),
            BehaviorChange::Firmware(firmware) => write!(f, "firmware={}", firmware.name()),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::PowerOn => write!(f, "is switched on by hand"),
            Fault::PowerOff => write!(f, "is switched off by hand"),
            Fault::Hang => write!(f, "hangs"),
            Fault::Panic { gasp: true } => write!(f, "panics and says so"),
            Fault::Panic { gasp: false } => write!(f, "panics"),
            Fault::Freeze => write!(f, "freezes"),
            Fault::Thaw => write!(f, "thaws"),
            Fault::StopAgent => write!(f, "loses its agent"),
            Fault::PowerLoss => write!(f, "loses its supply, and its BMC with it"),
            Fault::CutNic { path: Path::A } => write!(f, "loses network a"),
            Fault::CutNic { path: Path::B } => write!(f, "loses network b"),
            Fault::CutNic { path: Path::All } => write!(f, "loses both networks"),
            Fault::CutNic { path: Path::Storage } => write!(f, "loses the way to its storage"),
            Fault::Heal => write!(f, "is healed"),
            Fault::BmcBehavior { change } => write!(f, "has a BMC in the mood {change}"),
        }
    }
}

/// How array, switch and boot service respond to change requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeviceFaultMode {
    #[default]
    Ok,
    Hang,
    /// They acknowledge and change nothing.
    Lie,
    Refuse,
    /// A revoke removes the right but leaves sessions alive, as tgt does.
    KeepSessions,
}

impl fmt::Display for DeviceFaultMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DeviceFaultMode::Ok => "ok",
            DeviceFaultMode::Hang => "hang",
            DeviceFaultMode::Lie => "lie",
            DeviceFaultMode::Refuse => "refuse",
            DeviceFaultMode::KeepSessions => "keep-sessions",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behavior_changes_parse_with_and_without_a_value() {
        let read = |text: &str| text.parse::<BehaviorChange>();
        assert_eq!(read("slow"), Ok(BehaviorChange::Slow(Millis(200))));
        assert_eq!(read("slow=5ms"), Ok(BehaviorChange::Slow(Millis(5))));
        assert_eq!(read("sessions=3"), Ok(BehaviorChange::Sessions(3)));
        let texts =
            ["ok", "dead", "slow=5ms", "off-delay=2s", "lying", "ignore-off", "ignore-soft", "refuse"];
        for text in texts.into_iter().chain(["sessions=3", "firmware=supermicro-x9"]) {
            assert_eq!(read(text).unwrap().to_string(), text);
        }
        for bad in ["", "ok=1", "slow=x", "sessions=-1", "angry", "firmware=x"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn changes_add_up_until_ok() {
        let mut behavior = BmcBehavior::default();
        behavior.change(BehaviorChange::Dead);
        behavior.change(BehaviorChange::Lying);
        assert_eq!(
            behavior,
            BmcBehavior { dead: true, honesty: PowerFaultMode::Lying, ..BmcBehavior::default() }
        );
        behavior.change(BehaviorChange::Ok);
        assert_eq!(behavior, BmcBehavior::default());
    }
}
