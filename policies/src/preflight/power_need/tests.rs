//! The forecast and the proof agree: `coverage` names no need for power exactly if a fence with a dead BMC completes.

use super::*;
use crate::apply::inventory::services::tests::site;
use crate::model::proof::tests::{plan_to_fence, record};
use crate::model::{Plan, ProofMethod, RecoveryPoint, Rollback};
use crate::policy::After;
use crate::policy::addresses::UnprovenAddress;
use crate::preflight::readiness::CheckResult;
use crate::state::ReservationDrill;
use crate::state::steps::failover::ISOLATE;
use proptest::prelude::*;
use std::sync::Arc;

const SITE: &str = r#"
    node = [{ name = "n1" }]
    instance = [{ name = "db", node = "n1" }]

    [[provider]]
    name = "nas"
    kind = "shared"
    volumes.open.url = "nfs://nas/a"

    [[provider]]
    name = "san"
    kind = "shared"
    reservations = true
    volumes.reserved.wwid = "naa.6001405aabbccdde"
"#;

/// What the instance has, and how its devices behave. `None`: it has no such part.
#[derive(Clone, Debug)]
struct Site {
    /// Whether the array can prove a revocation.
    array_volume: Option<bool>,
    /// Whether the switch can prove a closed port.
    port: Option<bool>,
    has_open_volume: bool,
    /// The result of the volume's drill, if it had one.
    reserved_volume: Option<Option<bool>>,
    has_address: bool,
    has_network: bool,
    has_warm_spare: bool,
    is_copy_behind: bool,
    accepts_addresses: bool,
    allows_isolation_alone: bool,
}

prop_compose! {
    // Each obstacle is rare, so that many sites have none or only one.
    fn any_site()(
        array_volume in prop::option::of(prop::bool::weighted(0.8)),
        port in prop::option::of(prop::bool::weighted(0.8)),
        has_open_volume in prop::bool::weighted(0.1),
        reserved_volume in prop::option::of(prop::option::weighted(0.9, prop::bool::weighted(0.8))),
        has_address in any::<bool>(),
        has_network in any::<bool>(),
        has_warm_spare in prop::bool::weighted(0.8),
        is_copy_behind in prop::bool::weighted(0.1),
        accepts_addresses in any::<bool>(),
        allows_isolation_alone in prop::bool::weighted(0.9),
    ) -> Site {
        Site {
            array_volume, port, has_open_volume, reserved_volume, has_address, has_network, has_warm_spare, is_copy_behind,
            accepts_addresses, allows_isolation_alone,
        }
    }
}

fn volume(provider: &str, name: &str) -> Volume {
    Volume { provider: provider.parse().unwrap(), volume: name.parse().unwrap() }
}

impl Site {
    fn state(&self) -> ClusterState {
        let mut state = site(SITE).unwrap();

        let policy = &mut state.policies.get_mut(&PolicyId::default()).unwrap().policy;
        policy.fencing.isolation_alone =
            if self.allows_isolation_alone { After::Time(Millis(1)) } else { After::Never };
        policy.addresses.unproven =
            if self.accepts_addresses { UnprovenAddress::Accept } else { UnprovenAddress::Wait };

        if self.port.is_some() {
            let node = Arc::make_mut(&mut state.nodes.values_mut().next().unwrap().node);
            node.ports.push(SwitchPort { provider: "switch".parse().unwrap(), port: "p1".to_owned() });
        }

        let location = state.reserved_volume(&volume("san", "reserved")).unwrap().clone();
        self.describe(state.instances.values_mut().next().unwrap(), location);
        state.settle();
        state
    }

    fn describe(&self, record: &mut InstanceRecord, location: SharedVolume) {
        let instance = Arc::make_mut(&mut record.instance);
        instance.volumes.extend(self.array_volume.map(|_| volume("array", "root")));
        instance.volumes.extend(self.has_open_volume.then(|| volume("nas", "open")));
        if self.has_address {
            instance.addresses.push(toml::from_str("address = '192.0.2.50/24'").unwrap());
        }
        if self.has_network {
            instance.networks.push(toml::from_str("vlan = 7").unwrap());
        }

        if let Some(drill) = self.reserved_volume {
            instance.volumes.push(volume("san", "reserved"));
            instance.units.push("db.service".parse().unwrap());

            let result = drill.map(|has_passed| match has_passed {
                true => (ReservationResult::Proven(String::new()), Wall(0)),
                false => (ReservationResult::Unproven(String::new()), Wall(0)),
            });
            let drill = ReservationDrill { location, running: None, result };
            record.reservations.drills.insert("reserved".parse().unwrap(), drill);
        }

        if self.is_copy_behind {
            let copy = serde_json::json!({
                "volume": volume("array", "copy"), "size": Bytes(1), "began": 1, "stage": CopyStage::Apart, "version": 1, "since": 0,
                "was_whole": true, "older": RecoveryPoint { as_of: Wall(0), snapshot: None },
            });
            record.copy = Some(serde_json::from_value(copy).unwrap());
        }
    }

    fn can_prove(&self, is_port: bool) -> bool {
        (if is_port { self.port } else { self.array_volume }) != Some(false)
    }

    /// What the advance checks find.
    fn trouble(&self, check: &Check) -> Option<CheckResult> {
        let finding = Finding::Unprovable("it cannot be read back".to_owned());
        let result =
            CheckResult { check: Arc::new(check.clone()), finding, age: Millis(0), lasting: Millis(0) };
        (!self.can_prove(matches!(check, Check::Port(_)))).then_some(result)
    }

    /// The failover after every step has ended, but the power-off.
    fn failover(&self, state: &ClusterState, instance: &InstanceRecord) -> Plan {
        let mut plan = plan_to_fence(&instance.node);
        plan.decision.instance = Some(instance.instance.name.clone());
        plan.decision.rollback = instance.copy.as_ref().and_then(|copy| copy.older).map(Rollback::Disk);
        if self.has_warm_spare {
            plan.decision.preempts = state.preemptable(instance);
        }

        for action in ISOLATE.ready(state, &plan) {
            let seen = match self.can_prove(matches!(action, Action::ClosePort { .. })) {
                true => Confirmation::ReadBack(String::new()),
                false => Confirmation::Asked(String::new()),
            };
            record(&mut plan, action, Some(Outcome::Done(seen)));
        }
        for action in Vec::from_iter(plan.preemptions()) {
            record(&mut plan, action, Some(Outcome::Done(Confirmation::ReadBack(String::new()))));
        }
        plan
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn a_fence_completes_without_power_exactly_if_no_need_is_forecast(site in any_site()) {
        let state = site.state();
        let instance = state.instances.values().next().unwrap();
        let needs = power_needs(&state, instance, &|check| site.trouble(check), || site.has_warm_spare);

        let (from, policy) = (state.host_of(instance).unwrap(), state.policy_of(instance).unwrap());
        let proof = state.prove_fence(&site.failover(&state, instance), from, &policy.policy, Millis(1));
        let completes = matches!(proof.as_ref().map(|it| it.accepted()), Ok(ProofMethod::IsolationAlone { .. }));

        prop_assert_eq!(needs.is_empty(), completes, "forecast {:?}, proof {:?}", needs, proof);
    }
}
