//! A member's simulated drivers: BMCs, providers and probes.
//!
//! Why it exists: the product's executor, its fencing algorithm and its carry-out algorithm are the real ones; only
//! the device at the far end is simulated. A command that was sent belongs to the world: it arrives even if its sender
//! is dead by then, late, or twice.
//! What it never does: break the physical assumption of R5: what has not taken effect by `effect_max` never will.

use super::array::{DeviceRejection, ProviderFaultMode};
use super::fault::TrapTrigger;
use super::half_broken::Breakage;
use super::machine::{BmcFaultMode, password};
use super::proofs::node_at;
use super::setup::name;
use super::world::{World, WorldState};
use checkers::{DeviceCommand, Fact};
use fencing::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus};
use policies::{
    Check, FenceLevel, Finding, Identity, LogIndex, MemberId, Millis, NodeId, Permit, Power, Probe,
    ProbeFault, Provider, Refusal,
};
use provisioning::{DesiredState, DesiredVolume, ProviderError, ProviderReading};
use std::sync::Arc;
use std::time::Duration;
use supervisor::detect::probe::{ProbePurpose, ProbeResponse};
use supervisor::execute::drivers::Drivers;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// How long a driver waits for a mute BMC before it says so.
const MUTE_AFTER: Duration = Duration::from_millis(700);
/// Safety margin between the latest effect and what the policy promises, in µs.
const MARGIN: u64 = 100_000;

/// The drivers of one incarnation of a member.
#[derive(Clone, Debug)]
pub struct SimDrivers {
    pub world: World,
    pub member: MemberId,
    pub life: u64,
    /// The longest time after which a power command may take effect.
    pub power_effect_max: Millis,
    /// The same for providers.
    pub provider_effect_max: Millis,
}

/// One node's BMC.
#[derive(Debug)]
pub struct SimPower {
    outside: SimDrivers,
    node: NodeId,
}

impl Drivers for SimDrivers {
    type Power = SimPower;
    type Provider = SimDrivers;

    fn power(&self, FenceLevel { node, level, .. }: &FenceLevel) -> Result<Arc<SimPower>, Refusal> {
        let known = node.fencing.get(*level).is_some();
        let missing = || Refusal::NotConfigured(format!("fencing level {} of {}", level + 1, node.name));
        // An initiator is called as its machine, whatever the node's name has become.
        let machine = node.initiator.as_deref().map_or_else(|| node.name.clone(), name);
        if known && self.world.with(|inner| inner.machine(&machine).password.as_ref() != password(node)) {
            return Err(Refusal::NotConfigured(format!("the right password for the BMC of {}", node.name)));
        }
        let power = SimPower { outside: self.clone(), node: machine };
        known.then(|| Arc::new(power)).ok_or_else(missing)
    }

    fn provider(&self, _provider: &Provider) -> Result<SimDrivers, Refusal> {
        Ok(self.clone())
    }

    fn may_ping(&self) -> bool {
        true
    }

    async fn probe(
        &self,
        probe: &Probe,
        _about: ProbePurpose,
        count: u32,
        interval: Duration,
    ) -> ProbeResponse {
        let (Some(name), end) = (&probe.tcp, Instant::now() + interval * count) else {
            return ProbeResponse::NoReply;
        };
        let Ok(node) = name.parse::<NodeId>() else {
            return ProbeResponse::Inconclusive(ProbeFault::Unresolved, name.clone());
        };
        for _ in 0..count {
            let (answer, answered) = oneshot::channel();
            let member = self.member;
            let asked = node.clone();
            self.world.with(|inner| {
                let delay = inner.dice.between(200, 3_000);
                let lost = inner.dice.chance(inner.net.loss);
                inner.after(delay, move |inner| {
                    let reached = !lost && !inner.is_node_cut(&asked, member);
                    if reached && inner.machine(&asked).kernel_answers() {
                        answer.send(()).unwrap_or_default();
                    }
                });
            });
            if let Ok(Ok(())) = timeout_at(Instant::now() + interval, answered).await {
                return ProbeResponse::Replied;
            }
        }
        tokio::time::sleep_until(end).await;
        ProbeResponse::NoReply
    }
}

impl SimDrivers {
    fn is_over(&self, inner: &mut WorldState) -> bool {
        !inner.process(self.member).is(self.life)
    }

    fn device_command(&self, desired: &DesiredState) -> Result<DeviceCommand, ProviderError> {
        let mut named = desired.clone();
        if let DesiredState::Volume(
            DesiredVolume::Revoked { holder, .. }
            | DesiredVolume::Attached { holder, .. }
            | DesiredVolume::Blocked { holder }
            | DesiredVolume::Unblocked { holder },
        ) = &mut named
            && let Some(node) = node_at(holder)
        {
            *holder = node.to_string();
        }
        let mut command = DeviceCommand::of(&named).ok_or_else(|| no_cloud(desired))?;
        if let DeviceCommand::Boot { node, .. } = &mut command {
            *node = self.world.with(|inner| inner.names.machine(node));
        }
        Ok(command)
    }

    /// Says that a command leaves, and whether it really does.
    fn send(&self, inner: &mut WorldState, command: &DeviceCommand, token: Option<LogIndex>) -> bool {
        if self.is_over(inner) {
            return false;
        }
        inner.fact(Fact::Sent { member: inner.member_of(self.member), command: command.clone(), token });
        inner.maybe_die_after_send(self.member);
        true
    }
}

/// How soon a device executes a command.
#[derive(Clone, Copy, Debug)]
enum DeviceLatency {
    Usual,
    Slow,
    Late,
}

/// When a command takes effect, in µs from now: usually soon, sometimes as late as it may; a slow device is often late.
fn effect_delay(inner: &mut WorldState, pace: DeviceLatency, max: Millis) -> u64 {
    let latest = (max.0 * 1000).saturating_sub(MARGIN);
    let late = match pace {
        DeviceLatency::Usual => inner.dice.chance(inner.late_commands),
        DeviceLatency::Slow => inner.dice.chance(300),
        DeviceLatency::Late => true,
    };
    match late {
        true => inner.dice.between(0, latest),
        false => inner.dice.between(200, 5_000),
    }
}

impl PowerDriver for SimPower {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let (answer, answered) = oneshot::channel();
        let (node, member) = (self.node.clone(), self.outside.member);
        self.outside.world.with(|inner| {
            if self.outside.is_over(inner) || inner.has(member, Breakage::NoBmcs) {
                return;
            }
            let slow =
                if let BmcFaultMode::Slow(ms) = inner.machine(&node).fault_mode { ms * 1000 } else { 0 };
            let delay = inner.dice.between(200, 3_000) + slow;
            let node = node.clone();
            inner.after(delay, move |inner| {
                if let Some(on) = inner.machine(&node).reads_on() {
                    inner.fact(Fact::Looked { member, node, on });
                    let power = if on { Power::On } else { Power::Off };
                    drop(answer.send(PowerStatus {
                        power,
                        identity: Identity::default(),
                        confidence: Confidence::Stable,
                    }));
                }
            });
        });
        let limit = deadline.min(Instant::now() + MUTE_AFTER);
        match timeout_at(limit, answered).await {
            Ok(Ok(look)) => Ok(look),
            // The world has dropped the question; the driver learns that only by waiting.
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep_until(limit).await;
                let what = format!("the BMC of {}", self.node);
                Err(DriverError::Unreachable { what, source: None })
            }
        }
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        permit.check().map_err(DriverError::NotPermitted)?;
        let node = self.node.clone();
        let (command, on) = match act {
            PowerCommand::On => (DeviceCommand::PowerOn { node: node.clone() }, true),
            PowerCommand::Off => (DeviceCommand::PowerOff { node: node.clone() }, false),
            PowerCommand::SoftOff => {
                return self
                    .touch(DeviceCommand::ShutDown { node }, WorldState::press_button, deadline)
                    .await;
            }
            PowerCommand::Interrupt => {
                return self.touch(DeviceCommand::Interrupt { node }, WorldState::interrupt, deadline).await;
            }
        };
        let (answer, answered) = oneshot::channel();
        self.outside.world.with(|inner| {
            if !self.outside.send(inner, &command, None) {
                return;
            }
            let max = self.outside.power_effect_max;
            let pace = inner.power_pace(&node);
            let delay = effect_delay(inner, pace, max);
            if inner.dice.chance(inner.echo) {
                let again = effect_delay(inner, DeviceLatency::Late, max).max(delay);
                let (node, command) = (node.clone(), command.clone());
                inner.travel(again, command, move |inner| inner.obey_power(&node, on).0);
            }
            inner.travel(delay, command, move |inner| {
                let (obeyed, says) = inner.obey_power(&node, on);
                if let Some(says) = says {
                    let back = inner.dice.between(200, 3_000);
                    inner.after(back, move |_| answer.send(says).unwrap_or_default());
                }
                obeyed
            });
        });
        self.said(answered, deadline).await
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        let power = match self.look(deadline).await?.power {
            Power::On => "on",
            Power::Off => "off",
        };
        Ok(vec![format!("chassis: power {power}; no fault reported"), "event log: empty".to_owned()])
    }
}

impl SimPower {
    /// What does not switch power itself: the button, pressed shortly, and the interrupt. What comes of it, if anything, is the
    /// operating system's.
    async fn touch(
        &self,
        command: DeviceCommand,
        effect: fn(&mut WorldState, &NodeId),
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let (answer, answered) = oneshot::channel();
        let node = self.node.clone();
        self.outside.world.with(|inner| {
            if !self.outside.send(inner, &command, None) {
                return;
            }
            let pace = inner.power_pace(&node);
            let delay = effect_delay(inner, pace, self.outside.power_effect_max);
            inner.travel(delay, command.clone(), move |inner| {
                let (obeys, says) = inner.takes_power_command(&node);
                if obeys && inner.machine(&node).power {
                    inner.fact(Fact::Struck { command });
                    effect(inner, &node);
                }
                if let Some(says) = says {
                    let back = inner.dice.between(200, 3_000);
                    inner.after(back, move |_| answer.send(says).unwrap_or_default());
                }
                obeys
            });
        });
        self.said(answered, deadline).await
    }

    async fn said(&self, answered: oneshot::Receiver<bool>, deadline: Instant) -> Result<(), DriverError> {
        let began = Instant::now();
        match timeout_at(deadline, answered).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err(DriverError::Refused("the BMC says no".to_owned())),
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep_until(deadline).await;
                let waited = Millis(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX));
                Err(DriverError::NoAnswer { what: format!("the BMC of {}", self.node), waited })
            }
        }
    }
}

impl WorldState {
    /// A power command arrives. Whether it has an effect, and what the BMC answers (`None`: nothing).
    fn obey_power(&mut self, node: &NodeId, on: bool) -> (bool, Option<bool>) {
        let (obeys, says) = self.takes_power_command(node);
        if obeys {
            self.switch(node, on);
        }
        (obeys, says)
    }

    /// Whether a BMC does what it is told, and what it answers (`None`: nothing).
    fn takes_power_command(&mut self, node: &NodeId) -> (bool, Option<bool>) {
        let machine = self.machine(node);
        let unpowered = machine.bmc_dies_with_power && !machine.power;
        match machine.fault_mode {
            _ if unpowered => (false, None),
            BmcFaultMode::Dead => (false, None),
            BmcFaultMode::Full | BmcFaultMode::Refuses => (false, Some(false)),
            BmcFaultMode::Late => (true, None),
            BmcFaultMode::Honest | BmcFaultMode::Slow(_) | BmcFaultMode::Lies | BmcFaultMode::ReadsOff => {
                (true, Some(true))
            }
        }
    }

    fn power_pace(&mut self, node: &NodeId) -> DeviceLatency {
        match self.machine(node).fault_mode {
            BmcFaultMode::Late => DeviceLatency::Late,
            BmcFaultMode::Slow(_) => DeviceLatency::Slow,
            BmcFaultMode::Honest
            | BmcFaultMode::Lies
            | BmcFaultMode::ReadsOff
            | BmcFaultMode::Dead
            | BmcFaultMode::Full
            | BmcFaultMode::Refuses => DeviceLatency::Usual,
        }
    }

    /// A command is under way for `delay` µs.
    fn travel(
        &mut self,
        delay: u64,
        command: DeviceCommand,
        arrive: impl FnOnce(&mut WorldState) -> bool + Send + 'static,
    ) {
        self.under_way(command.clone(), 1);
        self.after(delay, move |inner| {
            inner.under_way(command, -1);
            arrive(inner);
        });
    }

    fn under_way(&mut self, mut command: DeviceCommand, change: i64) {
        if let Some(node) = command.node_mut() {
            *node = self.names.described(node).clone();
        }
        self.checkers.under_way(&command, change);
    }
}

/// Which of the array's three devices is meant.
fn device(command: &DeviceCommand) -> usize {
    match command {
        DeviceCommand::Revoke { .. }
        | DeviceCommand::Snapshot { .. }
        | DeviceCommand::Make { .. }
        | DeviceCommand::Restore { .. }
        | DeviceCommand::Attach { .. }
        | DeviceCommand::Block { .. }
        | DeviceCommand::Unblock { .. }
        | DeviceCommand::PowerOff { .. }
        | DeviceCommand::ShutDown { .. }
        | DeviceCommand::Interrupt { .. }
        | DeviceCommand::PowerOn { .. } => 0,
        DeviceCommand::Close { .. } | DeviceCommand::Open { .. } => 1,
        DeviceCommand::Boot { .. } => 2,
    }
}

fn no_answer(doing: &DesiredState) -> ProviderError {
    ProviderError::NoAnswer { doing: doing.to_string(), source: None }
}

impl provisioning::Provider for SimDrivers {
    async fn look(
        &self,
        desired: &DesiredState,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let command = self.device_command(desired)?;
        let (answer, answered) = oneshot::channel();
        self.world.with(|inner| {
            if self.is_over(inner) || inner.has(self.member, Breakage::NoProviders) {
                return;
            }
            let mut delay = match inner.array.fault_modes[device(&command)] {
                ProviderFaultMode::Slow(ms) => inner.dice.between(0, ms * 1000),
                ProviderFaultMode::Away | ProviderFaultMode::Late => return,
                ProviderFaultMode::Well | ProviderFaultMode::Refuses => inner.dice.between(200, 3_000),
            };
            if inner.spring(self.member, TrapTrigger::Asked) {
                // About when another leads.
                delay += inner.dice.between(800_000, 2_000_000);
            }
            inner.after(delay, move |inner| {
                if let Some((reading, why)) = inner.array.cannot_prove(&command) {
                    return drop(answer.send(ProviderReading::unprovable(reading, why)));
                }
                let holds = inner.array.holds(&command);
                let reading = if let DeviceCommand::Make { volume, .. } = command {
                    volume.to_string()
                } else {
                    if holds { "as wished" } else { "not yet" }.to_owned()
                };
                drop(answer.send(ProviderReading::new(holds, reading)));
            });
        });
        match timeout_at(deadline, answered).await {
            Ok(Ok(state)) => Ok(state),
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep_until(deadline).await;
                Err(no_answer(desired))
            }
        }
    }

    async fn check(&self, check: &Check, deadline: Instant) -> Result<Finding, ProviderError> {
        let (answer, answered) = oneshot::channel();
        self.world.with(|inner| {
            if self.is_over(inner) || inner.has(self.member, Breakage::NoProviders) {
                return;
            }
            let device = match check {
                Check::Volume(_) | Check::Snapshot(_) | Check::Backup(_) | Check::Blocked(_) => 0,
                Check::Port(_) | Check::Free(_) => 1,
                Check::Boot(_) => 2,
            };
            let delay = match inner.array.fault_modes[device] {
                ProviderFaultMode::Slow(ms) => inner.checks.between(0, ms * 1000),
                ProviderFaultMode::Away | ProviderFaultMode::Late => return,
                ProviderFaultMode::Well | ProviderFaultMode::Refuses => inner.checks.between(200, 3_000),
            };
            let check = check.clone();
            inner.after(delay, move |inner| drop(answer.send(inner.find(&check))));
        });
        match timeout_at(deadline, answered).await {
            Ok(Ok(finding)) => Ok(finding),
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep_until(deadline).await;
                Err(ProviderError::NoAnswer { doing: format!("look for {check}"), source: None })
            }
        }
    }

    async fn act(
        &self,
        desired: &DesiredState,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let command = self.device_command(desired)?;
        let refused = |reason| ProviderError::Refused { doing: desired.to_string(), reason };
        permit.check().map_err(refused)?;
        let (answer, answered) = oneshot::channel();
        self.world.with(|inner| {
            if !self.send(inner, &command, Some(token)) {
                return;
            }
            let pace = match inner.array.fault_modes[device(&command)] {
                ProviderFaultMode::Late => DeviceLatency::Late,
                ProviderFaultMode::Slow(_) => DeviceLatency::Slow,
                ProviderFaultMode::Well | ProviderFaultMode::Away | ProviderFaultMode::Refuses => {
                    DeviceLatency::Usual
                }
            };
            let max = self.provider_effect_max;
            let delay = effect_delay(inner, pace, max);
            if inner.dice.chance(inner.echo) {
                let again = effect_delay(inner, DeviceLatency::Late, max).max(delay);
                let repeated = command.clone();
                inner.travel(again, command.clone(), move |inner| inner.change(&repeated, token).is_ok());
            }
            inner.travel(delay, command.clone(), move |inner| {
                let said = match inner.array.fault_modes[device(&command)] {
                    ProviderFaultMode::Away => return false,
                    ProviderFaultMode::Refuses => Err(DeviceRejection::Just),
                    ProviderFaultMode::Late => return inner.change(&command, token).is_ok(),
                    ProviderFaultMode::Well | ProviderFaultMode::Slow(_) => inner.change(&command, token),
                };
                let back = inner.dice.between(200, 3_000);
                let done = said.is_ok();
                inner.after(back, move |_| drop(answer.send(said)));
                done
            });
        });
        match timeout_at(deadline, answered).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(DeviceRejection::Old { newest }))) => {
                Err(refused(Refusal::TokenTooOld { ours: token, newest }))
            }
            Ok(Ok(Err(DeviceRejection::Held(holder)))) => {
                Err(refused(Refusal::HeldByOther(holder.to_string())))
            }
            Ok(Ok(Err(DeviceRejection::Just))) => Err(refused(Refusal::DeviceRefused("not now".to_owned()))),
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep_until(deadline).await;
                Err(no_answer(desired))
            }
        }
    }
}

fn no_cloud(desired: &DesiredState) -> ProviderError {
    ProviderError::Configuration(format!("in the simulated world nobody can {desired}"))
}
