//! What the scenarios (`policies/tests/all/world`) and the seeded operator share of the world around the pure engine: the order of
//! events and log entries, and which commands a BMC gets. Their holders share `emulated-node`.
//!
//! Their machines differ on purpose. A scenario plays seconds, so it sends every heartbeat and poll to three members, and its script
//! says how a command ends. The operator plays hours, so it gives one member only the changes, and its machines track volumes and
//! networks, by which its checkers judge.

mod queue;

pub use queue::{EventKey, EventQueue};

use vocabulary::{Action, Refusal};

/// False for the commands that a provider or a holder gets.
pub fn goes_to_bmc(action: &Action) -> bool {
    use Action::{Diagnose, Interrupt, PowerOff, PowerOn, ShutDown};
    matches!(action, ShutDown { .. } | Diagnose { .. } | PowerOff { .. } | PowerOn { .. } | Interrupt { .. })
}

/// How a BMC refuses a password that is not its own.
pub fn wrong_password() -> Refusal {
    Refusal::NotAdmitted("wrong password".to_owned())
}
