//! How a device confirms a command that it has carried out.

use policies::{Action, Confirmation, Millis};

/// What the executor has read from the device. Each action reports only its own part.
#[derive(Clone, Copy, Debug)]
pub struct Readings<'a> {
    /// The server was off before the command.
    pub was_off: bool,
    /// From the command to the second reading of "off".
    pub took: Millis,
    /// The lines of the BMC's event log.
    pub diagnosis: &'a [&'a str],
    /// What a provider shows afterwards.
    pub read_back: &'a str,
}

impl Readings<'_> {
    pub fn confirm(&self, action: &Action) -> Confirmation {
        match action {
            Action::ShutDown { .. } | Action::PowerOff { .. } => {
                Confirmation::OffTwice { already: self.was_off, took: self.took }
            }
            Action::PowerOn { .. } => Confirmation::On,
            Action::Interrupt { .. } => Confirmation::Accepted,
            Action::Diagnose { .. } => {
                Confirmation::Diagnosed(self.diagnosis.iter().map(ToString::to_string).collect())
            }
            Action::MakeVolume { volume, .. } => Confirmation::ReadBack(volume.to_string()),
            Action::Revoke { .. }
            | Action::EndLease { .. }
            | Action::StopService { .. }
            | Action::StartService { .. }
            | Action::ClosePort { .. }
            | Action::Snapshot { .. }
            | Action::Attach { .. }
            | Action::OpenPort { .. }
            | Action::AttachVif { .. }
            | Action::Claim { .. }
            | Action::Clean { .. }
            | Action::Preempt { .. }
            | Action::Block { .. }
            | Action::Unblock { .. }
            | Action::Restore { .. }
            | Action::SetBoot { .. } => Confirmation::ReadBack(self.read_back.to_owned()),
        }
    }
}
