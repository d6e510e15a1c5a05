//! The fencing algorithm itself against the contract table: a scripted device, virtual time.

mod table;

pub(crate) use table::{CountingPermit, DeviceBehavior, GUID, Rig, check};

use fencing::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus, fence, power_on, shut_down};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use vocabulary::{Confirmation, Identity, Millis, Outcome, Permit, Power, Refusal, UnknownReason};

/// An in-memory device with scripted behaviour.
struct ScriptedDevice {
    behavior: DeviceBehavior,
    commands: Arc<Mutex<Vec<PowerCommand>>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    looks: u32,
    commanded_at: Option<Instant>,
    looks_since: u32,
}

impl ScriptedDevice {
    fn new(behavior: DeviceBehavior) -> ScriptedDevice {
        ScriptedDevice { behavior, commands: Arc::default(), state: Mutex::default() }
    }

    fn power(&self) -> Power {
        let mut state = self.state.lock().unwrap();
        state.looks += 1;
        let Some(at) = state.commanded_at else {
            let off = self.behavior == DeviceBehavior::AlreadyOff
                || (self.behavior == DeviceBehavior::OffOnce && state.looks == 1);
            return if off { Power::Off } else { Power::On };
        };
        state.looks_since += 1;
        let on = (self.behavior == DeviceBehavior::ObeysLate && at.elapsed() < Duration::from_millis(200))
            || (self.behavior == DeviceBehavior::FlapsOnce && state.looks_since == 2)
            || (self.behavior == DeviceBehavior::FlapsForever && state.looks_since.is_multiple_of(2))
            || self.behavior == DeviceBehavior::Ignores;
        if on { Power::On } else { Power::Off }
    }
}

async fn silence(deadline: Instant) -> DriverError {
    sleep_until(deadline).await;
    DriverError::Unreachable { what: "ask the scripted device".to_owned(), source: None }
}

impl PowerDriver for ScriptedDevice {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let commanded = self.state.lock().unwrap().commanded_at.is_some();
        if self.behavior == DeviceBehavior::Unresponsive
            || (self.behavior == DeviceBehavior::StopsResponding && commanded)
        {
            return Err(silence(deadline).await);
        }
        let own = (self.behavior != DeviceBehavior::NoIdentity).then(|| GUID.to_owned());
        let guid = if self.behavior == DeviceBehavior::OtherIdentity { Some("ff".repeat(16)) } else { own };
        Ok(PowerStatus {
            power: self.power(),
            identity: Identity { guid, ..Identity::default() },
            confidence: Confidence::Stable,
        })
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        permit.check().map_err(DriverError::NotPermitted)?;
        self.commands.lock().unwrap().push(act);
        if self.behavior == DeviceBehavior::Refuses {
            return Err(DriverError::Refused("insufficient privilege".to_owned()));
        }
        if self.behavior == DeviceBehavior::OnlyHardOff && act == PowerCommand::SoftOff {
            return Err(DriverError::Refused("invalid command".to_owned()));
        }
        self.state.lock().unwrap().commanded_at = Some(Instant::now());
        if self.behavior == DeviceBehavior::ObeysWithoutReply {
            sleep_until(deadline).await;
            return Err(DriverError::NoAnswer { what: "command".to_owned(), waited: Millis(0) });
        }
        Ok(())
    }
}

struct ScriptedRig;

impl Rig for ScriptedRig {
    async fn device(&self, behavior: DeviceBehavior) -> (impl PowerDriver, impl Fn() -> Vec<PowerCommand>) {
        let device = ScriptedDevice::new(behavior);
        let commands = Arc::clone(&device.commands);
        (device, move || commands.lock().unwrap().clone())
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

#[tokio::test(start_paused = true)]
async fn the_algorithm_keeps_the_contract() {
    check(&ScriptedRig).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_identity_that_the_inventory_does_not_know_is_not_compared() {
    let device = ScriptedDevice::new(DeviceBehavior::OtherIdentity);
    let outcome = fence(&device, &Identity::default(), &CountingPermit::endless(), soon()).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn an_off_node_gets_the_power_off_between_two_looks() {
    let device = ScriptedDevice::new(DeviceBehavior::AlreadyOff);
    let outcome = fence(&device, &Identity::default(), &CountingPermit::endless(), soon()).await;
    assert_eq!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, took: Millis(0) }));
    assert_eq!(device.state.lock().unwrap().looks, 2);
    assert_eq!(*device.commands.lock().unwrap(), [PowerCommand::Off]);
}

/// A device that always reads off, and answers a command with this error.
struct ReadsOff(fn() -> DriverError);

impl PowerDriver for ReadsOff {
    async fn look(&self, _: Instant) -> Result<PowerStatus, DriverError> {
        Ok(PowerStatus { power: Power::Off, identity: Identity::default(), confidence: Confidence::Stable })
    }

    async fn act(&self, _: PowerCommand, _: &dyn Permit, _: Instant) -> Result<(), DriverError> {
        Err(self.0())
    }
}

#[tokio::test(start_paused = true)]
async fn off_readings_prove_nothing_unless_the_device_agrees_to_the_power_off() {
    let fenced =
        async |error| fence(&ReadsOff(error), &Identity::default(), &CountingPermit::endless(), soon()).await;

    let agreed =
        fenced(|| DriverError::WrongState(DriverError::Refused("it is off".to_owned()).into())).await;
    assert_eq!(agreed, Outcome::Done(Confirmation::OffTwice { already: true, took: Millis(0) }));

    let forbidden = fenced(|| DriverError::Forbidden("read-only user".to_owned())).await;
    assert!(matches!(forbidden, Outcome::Refused(Refusal::DeviceRefused(_))), "{forbidden:?}");

    let busy = fenced(|| DriverError::Unclear("busy with a power cycle".to_owned())).await;
    assert!(matches!(busy, Outcome::Unknown(UnknownReason::Failed { .. })), "{busy:?}");

    let lost = fenced(|| DriverError::NoAnswer { what: "command".to_owned(), waited: Millis(0) }).await;
    assert!(matches!(lost, Outcome::Unknown(UnknownReason::NoAnswer { .. })), "{lost:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_names_the_last_reading_and_the_time() {
    let deadline = Instant::now() + Duration::from_secs(30);
    let outcome = fence(
        &ScriptedDevice::new(DeviceBehavior::Ignores),
        &Identity::default(),
        &CountingPermit::endless(),
        deadline,
    )
    .await;
    let Outcome::Unknown(UnknownReason::NotSeen { waited, last }) = outcome else { panic!("{outcome:?}") };
    assert_eq!(last, "on");
    assert!((29_000..=30_000).contains(&waited.0), "{waited}");
}

#[tokio::test(start_paused = true)]
async fn a_device_is_looked_at_often_at_first_and_seldom_later() {
    let device = ScriptedDevice::new(DeviceBehavior::Ignores);
    fence(
        &device,
        &Identity::default(),
        &CountingPermit::endless(),
        Instant::now() + Duration::from_millis(256),
    )
    .await;
    let in_the_first_moments = device.state.lock().unwrap().looks;
    assert!((6..=10).contains(&in_the_first_moments), "{in_the_first_moments}");
    let device = ScriptedDevice::new(DeviceBehavior::Ignores);
    fence(&device, &Identity::default(), &CountingPermit::endless(), soon()).await;
    let in_a_minute = device.state.lock().unwrap().looks;
    assert!(in_a_minute < 170, "{in_a_minute}");
}

#[tokio::test(start_paused = true)]
async fn what_a_late_device_costs_us_is_a_small_part_of_its_own_delay() {
    let device = ScriptedDevice::new(DeviceBehavior::ObeysLate);
    let outcome = fence(&device, &Identity::default(), &CountingPermit::endless(), soon()).await;
    let Outcome::Done(Confirmation::OffTwice { already: false, took }) = outcome else {
        panic!("{outcome:?}")
    };
    assert!((200..=250).contains(&took.0), "{took}");
}

/// A device that is off, but behind whose address another machine's BMC answers after the command.
struct Swapped(AtomicU32);

impl PowerDriver for Swapped {
    async fn look(&self, _: Instant) -> Result<PowerStatus, DriverError> {
        let commanded = self.0.load(Ordering::SeqCst) > 0;
        let power = if commanded { Power::Off } else { Power::On };
        let guid = if commanded { "ff".repeat(16) } else { GUID.to_owned() };
        Ok(PowerStatus {
            power,
            identity: Identity { guid: Some(guid), ..Identity::default() },
            confidence: Confidence::Stable,
        })
    }

    async fn act(&self, _: PowerCommand, permit: &dyn Permit, _: Instant) -> Result<(), DriverError> {
        permit.check().map_err(DriverError::NotPermitted)?;
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn another_machine_that_is_off_proves_nothing() {
    let (anyone, lease) = (Identity::default(), CountingPermit::endless());
    for outcome in [
        fence(&Swapped(AtomicU32::new(0)), &anyone, &lease, soon()).await,
        shut_down(&Swapped(AtomicU32::new(0)), &anyone, &lease, soon()).await,
    ] {
        let Outcome::Unknown(UnknownReason::NotSeen { last, .. }) = outcome else { panic!("{outcome:?}") };
        assert_eq!(last, "another machine's BMC");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_may_take_minutes_and_one_that_never_ends_is_unknown() {
    let ten_minutes = Instant::now() + Duration::from_secs(600);
    let device = ScriptedDevice::new(DeviceBehavior::Ignores);
    let outcome = shut_down(&device, &Identity::default(), &CountingPermit::endless(), ten_minutes).await;
    let Outcome::Unknown(UnknownReason::NotSeen { waited, last }) = outcome else { panic!("{outcome:?}") };
    assert!((599_000..=600_000).contains(&waited.0) && last == "on", "{waited} {last}");
    let looks = device.state.lock().unwrap().looks;
    assert!(looks < 720, "{looks} looks in ten minutes");
}

/// A device that reads off once and then nothing.
struct OffThenSilent(AtomicU32);

impl PowerDriver for OffThenSilent {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        match self.0.fetch_add(1, Ordering::SeqCst) {
            0 => Ok(PowerStatus {
                power: Power::Off,
                identity: Identity { guid: Some(GUID.to_owned()), ..Identity::default() },
                confidence: Confidence::Stable,
            }),
            _ => Err(silence(deadline).await),
        }
    }

    async fn act(&self, act: PowerCommand, _: &dyn Permit, _: Instant) -> Result<(), DriverError> {
        panic!("{act:?} sent to a node that reads off")
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reads_off_is_not_asked_to_shut_down() {
    let device = OffThenSilent(AtomicU32::new(0));
    let outcome = shut_down(&device, &Identity::default(), &CountingPermit::endless(), soon()).await;
    assert!(matches!(outcome, Outcome::Refused(Refusal::Unreachable(_))), "{outcome:?}");
}

/// A device whose power is what it was last told.
struct Switch(Mutex<Power>);

impl PowerDriver for Switch {
    async fn look(&self, _: Instant) -> Result<PowerStatus, DriverError> {
        Ok(PowerStatus {
            power: *self.0.lock().unwrap(),
            identity: Identity { guid: Some(GUID.to_owned()), ..Identity::default() },
            confidence: Confidence::Stable,
        })
    }

    async fn act(&self, act: PowerCommand, permit: &dyn Permit, _: Instant) -> Result<(), DriverError> {
        permit.check().map_err(DriverError::NotPermitted)?;
        *self.0.lock().unwrap() = if act == PowerCommand::On { Power::On } else { Power::Off };
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn power_on_looks_first_and_reads_back() {
    let expected = Identity { guid: Some(GUID.to_uppercase()), ..Identity::default() };
    let switch = Switch(Mutex::new(Power::Off));
    assert_eq!(
        power_on(&switch, &expected, &CountingPermit::of(1), soon()).await,
        Outcome::Refused(Refusal::LeaseEnded)
    );
    assert_eq!(
        power_on(&switch, &expected, &CountingPermit::endless(), soon()).await,
        Outcome::Done(Confirmation::On)
    );
    assert_eq!(*switch.0.lock().unwrap(), Power::On);
    // Already on: one check, no command.
    assert_eq!(
        power_on(&switch, &expected, &CountingPermit::of(1), soon()).await,
        Outcome::Done(Confirmation::On)
    );
    let other = Identity { guid: Some("ff".repeat(16)), ..Identity::default() };
    let outcome = power_on(&switch, &other, &CountingPermit::endless(), soon()).await;
    assert!(matches!(outcome, Outcome::Refused(Refusal::WrongIdentity { .. })), "{outcome:?}");
}
