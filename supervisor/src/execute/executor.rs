//! Executes effects: finds the device, checks the lease, and reports one of three outcomes.
//!
//! Only the executor changes external systems. It checks that this member holds the lease (R5) and that the failover still needs the effect.
//! The check runs when the effect starts, and again after the last await before each write to a device. The executor does not choose, retry
//! or undo actions.

use crate::base::clock;
use crate::execute::drivers::Drivers;
use fencing::{PowerCommand, PowerDriver, PowerStatus, Urgency};
use futures::future::join_all;
use policies::{
    Action, BackupId, Check, Confirmation, DeviceCheck, Effect, ExecutionTarget, FenceLevel, Finding,
    Identity, Initiators, LeaderEpoch, LogIndex, Millis, Outcome, Permit, Power, Provider, Refusal,
    SnapshotName, StorageLogin, Volume, VolumeId,
};
use provisioning::inventory::CloudInventory;
use provisioning::{CheckContext, DesiredState, DesiredVolume, Provider as _, ProviderError};
use raft_store::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tracing::{Instrument, info_span};

/// Lease time that must remain at the last lease check, to cover a socket write and a trip across a LAN. Lower: a scheduling pause after the
/// check is not covered. Higher: a leader whose heartbeats are slow cannot act. Requests that arrive even later are covered by the wait for
/// older commands (`power_effect_max`, `provider_effect_max`).
pub(crate) const SEND_MAX: Millis = Millis(50);

/// Time limit for one pre-failover check at a provider. Longer: a hung provider is reported late and delays other checks. Shorter: a storage
/// controller that takes seconds appears to be down.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// Time limit for checking a fence device. Shorter: a slow Redfish service times out before its accounts are checked. Longer: a device that
/// hangs halfway delays other nodes' checks.
const FENCE_CHECK_MAX: Duration = Duration::from_secs(60);

/// Permission to send one effect, valid while this member holds the lease of the leadership epoch that decided the effect. A task that
/// was delayed while another member led must not send when this member leads again. The epoch, and whether the failover still needs the
/// effect, are read from the store, because the engine may lag behind it.
struct Lease {
    store: Store,
    current_epoch: Arc<AtomicU64>,
    epoch: u64,
    effect: Effect,
}

/// The result of a regular power reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolledPower {
    pub power: Power,
    pub has_health_changed: bool,
}

impl Permit for Lease {
    fn check(&self) -> Result<(), Refusal> {
        let same = self.epoch != NOT_LEADING && self.current_epoch.load(Ordering::SeqCst) == self.epoch;
        match self.store.lease_end_of(LeaderEpoch(self.epoch)) {
            Some(end) if same && clock::mono() + SEND_MAX < end => {}
            Some(_) | None => return Err(Refusal::LeaseEnded),
        }
        match self.store.read(|state| state.wants(&self.effect)) {
            true => Ok(()),
            false => Err(Refusal::Withdrawn),
        }
    }

    fn token(&self) -> LogIndex {
        self.effect.token
    }
}

/// [`Lease::current_epoch`] when this member does not lead. Epochs are log indexes, which are never 0.
const NOT_LEADING: u64 = 0;

/// Runs effects on the devices of the inventory, under the store's lease.
pub struct Executor<O> {
    store: Store,
    /// The leadership epoch under which this member acts now.
    current_epoch: Arc<AtomicU64>,
    drivers: Arc<O>,
}

/// An effect with everything needed to execute it, taken from the state when it was decided.
pub struct Job<O: Drivers> {
    lease: Lease,
    target: Result<JobTarget<O>, Refusal>,
    limit: Duration,
}

enum JobTarget<O: Drivers> {
    Power { driver: Arc<O::Power>, identity: Identity, act: PowerCommand },
    Diagnosis { driver: Arc<O::Power> },
    Provider { provider: O::Provider, known_as: Option<String> },
}

impl<O: Drivers> Executor<O> {
    pub fn new(store: Store, drivers: Arc<O>) -> Self {
        Executor { store, current_epoch: Arc::new(AtomicU64::new(NOT_LEADING)), drivers }
    }

    /// Resolves the device that an effect runs on.
    pub fn prepare(&self, effect: Effect, target: Result<ExecutionTarget, Refusal>, limit: Millis) -> Job<O> {
        let job_target = target.and_then(|target| self.resolve(target, &effect.action));
        let (store, current_epoch) = (self.store.clone(), Arc::clone(&self.current_epoch));
        let lease = Lease { store, epoch: current_epoch.load(Ordering::SeqCst), current_epoch, effect };
        Job { lease, target: job_target, limit: Duration::from_millis(limit.0) }
    }

    /// Sets the current leadership epoch. Effects of an earlier epoch are no longer sent.
    pub fn set_leadership(&self, leadership: Option<LeaderEpoch>) {
        self.current_epoch.store(leadership.map_or(NOT_LEADING, |epoch| epoch.0), Ordering::SeqCst);
    }

    /// Executes the effect within its time limit, in a log span that carries its fencing token.
    pub async fn execute(job: Job<O>) -> Outcome {
        let span = info_span!("effect", token = %job.lease.effect.token);
        Self::execute_inner(job).instrument(span).await
    }

    async fn execute_inner(job: Job<O>) -> Outcome {
        let deadline = Instant::now() + job.limit;
        let lease = &job.lease;
        match job.target {
            Err(refusal) => Outcome::Refused(refusal),
            Ok(JobTarget::Power { driver, identity, act }) => {
                driver.retry_login(Urgency::Command);
                fencing::carry_out(&*driver, act, &identity, lease, deadline).await
            }
            Ok(JobTarget::Diagnosis { driver }) => match driver.diagnose(deadline).await {
                Ok(lines) => Outcome::Done(Confirmation::Diagnosed(lines.into())),
                Err(error) => Outcome::Refused(error.into()),
            },
            Ok(JobTarget::Provider { provider, known_as }) => {
                provisioning::carry_out(&provider, &lease.effect, known_as.as_deref(), lease, deadline).await
            }
        }
    }

    /// Returns a future that reads the node's power state.
    ///
    /// # Errors
    /// [`Refusal::NotConfigured`] if the inventory names no device or its secret cannot be decrypted.
    pub fn power_reader(
        &self,
        at: &FenceLevel,
    ) -> Result<impl Future<Output = Result<PolledPower, Refusal>> + Send + use<O>, Refusal> {
        let driver = self.drivers.power(at)?;
        Ok(async move {
            let status = driver.look(Instant::now() + driver.look_max()).await?;
            driver.stay_logged_in();
            Ok(PolledPower { power: status.power, has_health_changed: driver.has_health_changed() })
        })
    }

    /// Returns a future that reads the outlets of one fencing level. It skips outlets that do not respond, and fails if none responds.
    pub fn outlet_reader(
        &self,
        at: &FenceLevel,
    ) -> impl Future<Output = Result<Vec<Power>, Refusal>> + Send + use<O> {
        let driver = self.drivers.power(at);
        async move {
            let driver = driver?;
            Ok(driver.outlets(Instant::now() + driver.look_max()).await?)
        }
    }

    /// Reads the node's power state and identity at all its fencing levels concurrently. Read-only, so it needs no lease.
    pub fn read_levels(
        &self,
        levels: &[FenceLevel],
        deadline: Instant,
    ) -> impl Future<Output = Vec<Result<PowerStatus, Refusal>>> + Send + use<O> {
        let drivers: Vec<_> = levels.iter().map(|at| self.drivers.power(at)).collect();
        join_all(drivers.into_iter().map(move |driver| async move {
            let driver = driver?;
            Ok(driver.look(deadline.min(Instant::now() + driver.look_max())).await?)
        }))
    }

    /// Checks each fencing level of the node. Read-only, so it needs no lease.
    pub fn check_fence(
        &self,
        levels: &[FenceLevel],
        by_operator: bool,
    ) -> impl Future<Output = Vec<DeviceCheck>> + Send + use<O> {
        let deadline = Instant::now() + FENCE_CHECK_MAX;
        let mut checks = vec![];
        for (at, device) in levels.iter().filter_map(|at| Some((at, at.node.fencing.get(at.level)?))) {
            let (driver, device, identity) =
                (self.drivers.power(at), device.place(), at.node.identity_at(at.level));
            if let (Ok(driver), true) = (&driver, by_operator) {
                driver.retry_login(Urgency::Operator);
            }
            checks.push(async move {
                match driver {
                    Ok(driver) => fencing::check::check(&*driver, device, &identity, deadline).await,
                    Err(refusal) => fencing::check::refused(device, &refusal),
                }
            });
        }
        join_all(checks)
    }

    /// Checks an object that a failover will need at its provider. Read-only, so it needs no lease.
    pub fn checker(
        &self,
        check: Check,
        provider: &Provider,
        context: CheckContext,
    ) -> impl Future<Output = (Check, Finding)> + Send + use<O> {
        let provider = self.drivers.provider(provider);
        async move {
            let deadline = Instant::now() + CHECK_MAX;
            let finding = match provider {
                Ok(provider) => provisioning::check_against(&provider, &check, &context, deadline).await,
                Err(refusal) => Finding::Inconclusive(refusal.to_string()),
            };
            (check, finding)
        }
    }

    /// Checks many objects of one provider together. Returns each check with its finding, if it has one. Read-only.
    pub fn check_batch(
        &self,
        provider: &Provider,
        checks: Vec<(Check, Initiators)>,
    ) -> impl Future<Output = Vec<(Check, Option<Finding>)>> + Send + use<O> {
        let provider = self.drivers.provider(provider);
        async move {
            let findings = match provider {
                Ok(provider) => {
                    provisioning::check_batch(&provider, &checks, Instant::now() + CHECK_MAX).await
                }
                Err(refusal) => vec![Some(Finding::Inconclusive(refusal.to_string())); checks.len()],
            };
            checks.into_iter().map(|(check, _)| check).zip(findings).collect()
        }
    }

    /// Checks a volume outside the leader's schedule. Read-only.
    pub fn check_volume(
        &self,
        storage: Result<Box<Provider>, Refusal>,
        volume: Volume,
        users: Initiators,
    ) -> impl Future<Output = Finding> + Send + use<O> {
        let check = storage.map(|storage| self.checker(Check::Volume(volume), &storage, users.into()));
        async move {
            match check {
                Ok(check) => check.await.1,
                Err(refusal) => Finding::Inconclusive(refusal.to_string()),
            }
        }
    }

    /// Lists a cloud's nodes and their resources. Read-only, so it needs no lease.
    pub fn cloud_inventory(
        &self,
        cloud: Result<Box<Provider>, Refusal>,
        deadline: Instant,
    ) -> impl Future<Output = Result<CloudInventory, String>> + Send + use<O> {
        let provider = self.client(cloud);
        async move { provider?.inventory(deadline).await.map_err(|error| policies::causes(&error)) }
    }

    /// Asks the storage how a node's holder process logs in to a volume. Read-only.
    pub fn login(
        &self,
        storage: Result<Box<Provider>, Refusal>,
        volume: VolumeId,
        holder: String,
        deadline: Instant,
    ) -> impl Future<Output = Result<StorageLogin, String>> + Send + use<O> {
        let provider = self.client(storage);
        async move { provider?.login(&volume, &holder, deadline).await.map_err(|error| policies::causes(&error)) }
    }

    /// Checks whether the storage could restore a volume from a backup. Read-only.
    pub fn restorable(
        &self,
        storage: Result<Box<Provider>, Refusal>,
        volume: VolumeId,
        backup: BackupId,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), String>> + Send + use<O> {
        let provider = self.client(storage);
        let desired =
            DesiredState::Volume(DesiredVolume::Restored { volume, name: SnapshotName::Backup(backup) });
        async move {
            match provider?.look(&desired, deadline).await {
                Ok(state) if state.stage == provisioning::ChangeStage::Failed => Err(state.reading),
                Ok(_) => Ok(()),
                Err(ProviderError::Refused { reason, .. }) => Err(reason.to_string()),
                Err(other) => Err(policies::causes(&other)),
            }
        }
    }

    fn client(&self, provider: Result<Box<Provider>, Refusal>) -> Result<O::Provider, String> {
        provider.and_then(|provider| self.drivers.provider(&provider)).map_err(|refusal| refusal.to_string())
    }

    fn resolve(&self, target: ExecutionTarget, action: &Action) -> Result<JobTarget<O>, Refusal> {
        let at = match target {
            ExecutionTarget::Power(at) => at,
            ExecutionTarget::Provider { provider, known_as } => {
                return Ok(JobTarget::Provider { provider: self.drivers.provider(&provider)?, known_as });
            }
        };
        let driver = self.drivers.power(&at)?;
        let act = match action {
            Action::Diagnose { .. } => return Ok(JobTarget::Diagnosis { driver }),
            Action::ShutDown { .. } => PowerCommand::SoftOff,
            Action::PowerOff { .. } => PowerCommand::Off,
            Action::PowerOn { .. } => PowerCommand::On,
            Action::Interrupt { .. } => PowerCommand::Interrupt,
            other => return Err(Refusal::NotConfigured(format!("a fence device cannot {other}"))),
        };
        Ok(JobTarget::Power { driver, identity: at.node.identity_at(at.level), act })
    }
}
