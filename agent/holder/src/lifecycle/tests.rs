use super::*;

const LIMITS: Supervision =
    Supervision { restarts_max: 2, restarts_within: Millis::secs(600), start_max: Millis::secs(3600) };

/// A node with two units, which enter the state `starts_as` when started.
struct FakeNode {
    lifecycle: Lifecycle,
    units: Vec<UnitState>,
    now: Millis,
    has_check: bool,
    limits: Option<Supervision>,
    may_start: bool,
    starts_as: Activity,
    stops_as: Activity,
}

fn down() -> Activity {
    Activity::Down("it is down".into())
}

impl FakeNode {
    fn new(has_check: bool) -> FakeNode {
        let unit = |name: &str| UnitState { name: name.into(), activity: down(), invocation: String::new() };
        FakeNode {
            lifecycle: Lifecycle::new(Millis(0)),
            units: vec![unit("a"), unit("b")],
            now: Millis(0),
            has_check,
            limits: Some(LIMITS),
            may_start: true,
            starts_as: Activity::Active,
            stops_as: down(),
        }
    }

    fn running(has_check: bool) -> FakeNode {
        let mut node = FakeNode::new(has_check);
        assert_eq!(node.run(1), "+a+b");
        node.lifecycle.record_check(Ok(()));
        node.expect(1, "", "running");
        node
    }

    fn set(&mut self, at: usize, activity: Activity) {
        (self.units[at].activity, self.units[at].invocation) = (activity, self.now.to_string());
    }

    /// Runs for this many seconds. Returns the starts (+), stops (-) and mount probes (m).
    fn run(&mut self, seconds: u64) -> String {
        let mut done = String::new();
        for _ in 0..seconds * 10 {
            self.now.0 += 100;
            let FakeNode { now, has_check, limits, may_start, .. } = *self;
            let seen = ServiceObservation { now, units: &self.units, has_check, limits, may_start };
            let (sign, at, activity) = match self.lifecycle.step(&seen) {
                Some(UnitAction::Start(at)) => ('+', at, self.starts_as.clone()),
                Some(UnitAction::Stop(at)) => ('-', at, self.stops_as.clone()),
                Some(UnitAction::ProbeMounts) => {
                    done.push('m');
                    continue;
                }
                None => continue,
            };
            self.set(at, activity);
            done.extend([sign.to_string(), self.units[at].name.clone()]);
        }
        done
    }

    #[track_caller]
    fn expect(&mut self, seconds: u64, actions: &str, state: &str) {
        assert_eq!((self.run(seconds).as_str(), self.lifecycle.state().name()), (actions, state));
    }

    fn fail_check(&mut self, times: u32) {
        (0..times).for_each(|_| self.lifecycle.record_check(Err(CheckError::Failed("refused".into()))));
    }
}

#[test]
fn a_slow_start_is_never_restarted() {
    let mut node = FakeNode { starts_as: Activity::Activating, ..FakeNode::new(true) };
    node.expect(1000, "+a", "starting");
    node.starts_as = Activity::Active;
    node.set(0, Activity::Active);
    node.expect(1, "+b", "starting");
    node.fail_check(100);
    node.expect(2500, "", "starting");
    node.expect(200, "", "failed");
    node.lifecycle.record_check(Ok(()));
    node.expect(1, "", "running");
}

#[test]
fn a_failed_unit_is_restarted_with_those_after_it_until_the_budget_is_spent() {
    let mut node = FakeNode::running(false);
    for (at, actions, state) in [(0, "-bm+a+b", "running"), (1, "m+b", "running"), (1, "", "failed")] {
        node.set(at, down());
        node.expect(5, actions, state);
    }
    node.expect(1000, "", "failed");
    node.set(1, Activity::Active);
    node.expect(1, "", "failed");
    node.expect(3, "", "running");
}

#[test]
fn a_running_service_that_says_it_is_recovering_is_not_restarted() {
    let mut node = FakeNode::running(true);
    node.fail_check(2);
    for _ in 0..100 {
        node.lifecycle.record_check(Err(CheckError::Starting("in recovery".into())));
        node.expect(10, "", "starting");
    }
    node.lifecycle.record_check(Ok(()));
    node.expect(1, "", "running");
}

#[test]
fn a_slow_restart_names_what_it_waits_for_now() {
    let mut node = FakeNode::running(true);
    node.set(1, down());
    node.expect(2, "m+b", "starting");
    assert_eq!(node.lifecycle.state().trouble(), Some("it is down"));
    node.fail_check(1);
    node.expect(10, "", "starting");
    assert_eq!(node.lifecycle.state().trouble(), Some("refused"));
}

#[test]
fn old_restarts_expire() {
    let mut node = FakeNode::running(false);
    for _ in 0..5 {
        node.set(1, down());
        node.expect(400, "m+b", "running");
    }
}

#[test]
fn a_unit_that_cannot_start_ends_as_failed_however_slowly_it_fails() {
    FakeNode { starts_as: down(), ..FakeNode::new(false) }.expect(60, "+am+am+a", "failed");
    let mut node = FakeNode { starts_as: Activity::Activating, ..FakeNode::new(false) };
    for actions in ["+a", "m+a", "m+a"] {
        node.expect(700, actions, "starting");
        node.set(0, down());
    }
    node.expect(700, "", "failed");
}

#[test]
fn three_failed_checks_in_a_row_restart_all_units() {
    let mut node = FakeNode::running(true);
    node.fail_check(2);
    node.lifecycle.record_check(Ok(()));
    node.fail_check(2);
    node.expect(5, "", "running");
    node.fail_check(1);
    node.expect(5, "-b-am+a+b", "starting");
    node.fail_check(10);
    node.expect(5, "", "starting");
}

#[test]
fn a_unit_that_does_not_stop_ends_as_failed() {
    let mut node = FakeNode::running(true);
    node.stops_as = Activity::Deactivating;
    node.fail_check(3);
    for (seconds, state) in [(3500, "restarting"), (200, "failed")] {
        assert!(!node.run(seconds).contains('+'));
        assert_eq!(node.lifecycle.state().name(), state);
    }
}

#[test]
fn a_restart_by_somebody_else_is_a_new_start() {
    let mut node = FakeNode::running(true);
    node.set(0, Activity::Active);
    node.expect(1, "", "starting");
    node.fail_check(10);
    node.expect(5, "", "starting");
}

#[test]
fn maintenance_starts_once_and_then_only_observes() {
    let mut node = FakeNode { limits: None, ..FakeNode::new(false) };
    node.expect(1, "+a+b", "running");
    node.set(0, down());
    node.expect(60, "", "failed");
    node.limits = Some(LIMITS);
    node.expect(5, "-bm+a+b", "running");
}

#[test]
fn nothing_is_started_without_an_order() {
    FakeNode { may_start: false, ..FakeNode::new(false) }.expect(60, "", "starting");
}
