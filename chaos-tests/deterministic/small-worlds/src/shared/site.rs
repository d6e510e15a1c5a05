//! The documents of a world with shared nodes.

use super::SharedWorld;
use crate::cluster::{instance, node};
use policies::*;

/// So long that the time which the steps take never adds up to it.
pub(super) const EFFECT_MAX: Millis = Millis::secs(3_600);
/// No deadline passes. A stop ends by the holder's report, or by the verdict on its node.
const NEVER: Millis = Millis::secs(1_000_000_000);

/// It has the name of its instance.
pub(super) fn volume(instance: &InstanceId) -> Volume {
    Volume { provider: "p".parse().unwrap(), volume: instance.as_str().parse().unwrap() }
}

pub(super) fn documents(spec: &SharedWorld) -> Documents {
    let mut text = "[[provider]]\nname = 'p'\nkind = 'shared'\n".to_owned();
    text.extend(
        (0..spec.places.len()).map(instance).map(|it| format!("volumes.{it}.url = 'nfs://r/{it}'\n")),
    );

    for (number, room) in spec.rooms.iter().enumerate() {
        let name = node(number);
        text += &format!(
            "[[node]]\nname = '{name}'\nagent_key = 'k'\nprobe.tcp = '{name}:22'\ninstances_max = {room}\n\
             fencing = [{{ driver = 'ipmi', address = '{name}:1', user = 'u', password = 'p' }}]\n"
        );
    }
    for (number, place) in spec.places.iter().enumerate() {
        let (name, node) = (instance(number), node(*place));
        text += &format!(
            "[[instance]]\nname = '{name}'\nnode = '{node}'\npolicy = 'site'\nunits = ['{name}.service']\n\
             volumes = [{{ provider = 'p', volume = '{name}' }}]\nmounts = [{{ volume = '{name}', path = '/{name}' }}]\n"
        );
    }

    let mut documents: Documents = toml::from_str(&text).unwrap();
    documents.policies.push(PolicyDocument { name: "site".parse().unwrap(), policy: policy() });
    documents
}

/// It allows one fence at a time, which must do for all instances of a node.
fn policy() -> Policy {
    let mut policy = Policy::presets().swap_remove(0).1;
    policy.acting = Acting::default();
    policy.detection.gray_after = NEVER;
    (policy.fencing.power_effect_max, policy.fencing.provider_effect_max) = (EFFECT_MAX, EFFECT_MAX);
    (policy.takeover.start_deadline, policy.takeover.shutdown_deadline) = (NEVER, NEVER);

    let brakes = &mut policy.brakes;
    (brakes.fences_in_flight_max, brakes.fences_per_10min_max) = (1, 90);
    (brakes.hold_above_failed, brakes.hold_above_failed_per_domain) = (90, 90);
    policy
}
