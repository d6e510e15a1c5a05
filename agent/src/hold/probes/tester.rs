//! Tests on a spare the dependencies that fail on an instance's node, again and again. It never mounts or writes, and takes no address.
//!
//! `Works` can get that node powered off, so it rests only on a recent test that began under the order's token and ended in time.

use super::worker::{Attempt, Failure, Pace, Worker, WorkerStatus};
use super::{ProbeContext, age, portals};
use crate::hold::network::{
    GatewayProbe, GatewayRequest, LinkFault, Network, NetworkError, NodeRole, PlacedAddress, Target,
};
use crate::hold::storage::{self, StorageError, StorageFault, StorageTarget, VolumeLocation};
use crate::hold::{log_line, now};
use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use vocabulary::{
    Address, DEPENDENCY_TESTS_MAX, Dependency, DependencyReport, DependencyResult, DependencyTest,
    FAULTS_MAX, InstanceId, LogIndex, Millis, Service, ServiceMount, VolumeId, VolumeSource, VolumeUrl,
};

const TEST_EVERY: Millis = Millis::secs(1);
/// The same for a test that logs in. Lower: more logins in the storage's log, and a take-over waits for one more often.
const LOGIN_EVERY: Millis = Millis::secs(5);
/// How long a success counts if no further test begins, as when the logout hangs.
const SUCCESS_AGE_MAX: Millis = Millis::secs(10);

pub struct DependencyTester {
    context: Arc<ProbeContext>,
    tests: BTreeMap<(InstanceId, Dependency), RepeatedTest>,
}

struct RepeatedTest {
    worker: Worker<TestJob>,
    /// The current token, and when it came.
    token: Option<(LogIndex, Millis)>,
    reported: Option<DependencyResult>,
}

#[derive(Clone, PartialEq)]
struct TestJob {
    token: LogIndex,
    subject: Subject,
}

#[derive(Clone, PartialEq)]
enum Subject {
    Link(Address),
    Machine(Address, Target),
    Portal(ServiceMount),
    Disk {
        target: StorageTarget,
        needs_login: bool,
    },
    /// There is no test, for this reason.
    None(&'static str),
}

impl DependencyTester {
    pub fn new(context: &Arc<ProbeContext>) -> DependencyTester {
        DependencyTester { context: context.clone(), tests: BTreeMap::new() }
    }

    /// Runs these tests and no others, and returns their results so far. Does not wait.
    pub fn follow(&mut self, tests: &[DependencyTest]) -> Vec<DependencyReport> {
        let (mut unlisted, mut reports) = (mem::take(&mut self.tests), Vec::new());
        for test in tests.iter().take(DEPENDENCY_TESTS_MAX) {
            for dependency in test.dependencies.iter().take(FAULTS_MAX) {
                let (instance, dependency) = (test.service.instance.clone(), dependency.clone());
                let key = (instance.clone(), dependency.clone());

                let mut repeated = unlisted.remove(&key).unwrap_or_else(|| RepeatedTest::new(&self.context));
                let result = repeated.follow(test, Subject::of(&dependency, &test.service));
                reports.extend(result.map(|result| DependencyReport {
                    token: test.token,
                    instance,
                    dependency,
                    result,
                }));
                self.tests.insert(key, repeated);
            }
        }

        unlisted.retain(|_, it| it.suspend());
        self.tests.append(&mut unlisted);
        reports
    }
}

impl RepeatedTest {
    fn new(context: &Arc<ProbeContext>) -> RepeatedTest {
        let mut gateway_probe = GatewayProbe::default();
        let worker = Worker::new(context, move |job: &TestJob, attempt: &Attempt<TestJob>| {
            run(&job.subject, attempt, &mut gateway_probe);
        });
        RepeatedTest { worker, token: None, reported: None }
    }

    /// As [`Worker::suspend`].
    fn suspend(&mut self) -> bool {
        self.token = None;
        self.worker.suspend()
    }

    fn follow(&mut self, test: &DependencyTest, subject: Subject) -> Option<DependencyResult> {
        let ordered_at = match self.token {
            Some((token, at)) if token == test.token => at,
            Some(_) | None => {
                self.reported = None;
                self.token.insert((test.token, now())).1
            }
        };

        let needs_login = matches!(subject, Subject::Disk { needs_login: true, .. });
        let pace = Pace::every(if needs_login { LOGIN_EVERY } else { TEST_EVERY });
        let status = self.worker.assign(Some(TestJob { token: test.token, subject }), pace);
        let result = judge(status, ordered_at, test.time_limit);

        // Each change of the status is written to the log, and one outage causes all kinds of errors in turn.
        let kind = |result: &Option<DependencyResult>| result.as_ref().map(mem::discriminant);
        if kind(&result) != kind(&self.reported) {
            self.reported = result;
        }
        self.reported.clone()
    }
}

fn judge(status: WorkerStatus<()>, ordered_at: Millis, time_limit: Millis) -> Option<DependencyResult> {
    let late = || DependencyResult::Fails(format!("no answer within {time_limit}"));
    // A test that hangs since an earlier order keeps the new one from beginning, and would not fare better.
    if status.running.is_some_and(|it| age(it.began.max(ordered_at), now()) > time_limit) {
        return Some(late());
    }

    let newest = status.newest?;
    match newest.result {
        Err(Failure::Unknown(why)) => Some(DependencyResult::Unknown(why)),
        Err(Failure::Fault { why, .. }) => Some(DependencyResult::Fails(why)),
        Ok(()) if age(newest.began, newest.ended) > time_limit => Some(late()),
        Ok(()) => (age(newest.ended, now()) <= SUCCESS_AGE_MAX).then_some(DependencyResult::Works),
    }
}

impl Subject {
    fn of(dependency: &Dependency, service: &Service) -> Subject {
        let find_address = |ip: &IpAddr| service.addresses.iter().find(|it| it.address.ip == *ip).cloned();
        let find_mount = |volume: &VolumeId| service.mounts.iter().find(|it| it.mount.volume == *volume);

        let subject = match dependency {
            Dependency::Link { address } => find_address(address).map(Subject::Link),
            Dependency::Gateway { address, gateway } => {
                find_address(address).map(|it| Subject::Machine(it, Target::Gateway(*gateway)))
            }
            Dependency::Neighbour { address, neighbour } => {
                find_address(address).map(|it| Subject::Machine(it, Target::Neighbour(*neighbour)))
            }
            Dependency::Portal { volume } => find_mount(volume).cloned().map(Subject::Portal),
            Dependency::Volume { volume } => find_mount(volume).map(Subject::of_volume),
        };
        subject.unwrap_or(Subject::None("the instance no longer has it"))
    }

    fn of_volume(wanted: &ServiceMount) -> Subject {
        let VolumeSource::Shared(volume) = &wanted.source else {
            return Subject::None("the storage lets only the instance's node read the volume");
        };
        if matches!(volume.url, Some(VolumeUrl::Nfs { .. })) {
            return Subject::None("a spare does not mount an NFS export");
        }

        let location = VolumeLocation::Shared(volume.clone());
        let target = StorageTarget { volume: location, chap: None, partition: wanted.mount.partition };
        Subject::Disk { target, needs_login: volume.url.is_some() }
    }
}

fn run(subject: &Subject, attempt: &Attempt<TestJob>, gateway_probe: &mut GatewayProbe) {
    let context = attempt.context();
    let result = match subject {
        Subject::Link(address) => test_link(address).map(drop),
        Subject::Machine(address, target) => test_link(address).and_then(|(network, placed)| {
            let request = GatewayRequest::new(&network, &placed, *target, NodeRole::Spare)?;
            Ok(gateway_probe.run(&request, &context.gateways)?)
        }),
        Subject::Portal(wanted) => portals::probe(context, wanted).unwrap_or_else(|| {
            Err(Failure::Unknown("this node does not know the storage's address".to_owned()))
        }),
        Subject::Disk { target, .. } => return test_disk(target, attempt),
        Subject::None(why) => Err(Failure::Unknown((*why).to_owned())),
    };
    attempt.finish(result);
}

/// Only a missing carrier can be the network's fault. All else is this node's own configuration.
fn test_link(address: &Address) -> Result<(Network, PlacedAddress), Failure> {
    let own_fault = |error: NetworkError| Failure::Unknown(error.to_string());
    let network = Network::read().map_err(own_fault)?;
    let placed = network.locate(address).map_err(own_fault)?;

    match network.expect_link(&placed) {
        Ok(()) => Ok((network, placed)),
        Err(fault @ LinkFault::NoCarrier(_)) => Err(Failure::error(fault.to_string())),
        Err(fault) => Err(own_fault(fault.into())),
    }
}

fn test_disk(target: &StorageTarget, attempt: &Attempt<TestJob>) {
    let failure = |error: StorageError| {
        // An array that is starting may refuse every node.
        let is_refused = matches!(error, StorageError::LoginRefused { .. });
        if is_refused || error.fault() == StorageFault::Unreachable {
            Failure::error(error.to_string())
        } else {
            Failure::Unknown(error.to_string())
        }
    };

    let logout =
        storage::test_read(target, || attempt.is_wanted(), |result| attempt.finish(result.map_err(failure)));
    if let Err(error) = logout {
        log_line(format_args!("a volume may stay connected after its test: {error}"));
    }
}
