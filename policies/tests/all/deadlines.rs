//! Every deadline of a node, crossed with every outage of the members, on the real engines.
//!
//! The node never does its task. It must be given up in the end, and not before it has had its time outside the outage.

use crate::world;

/// Enough other nodes that a member which loses them all abstains.
const SITE: &str = "A node misses its deadline.
    nas
    node o1
    node o2
    node o3
    instance other1 on o1
    instance other2 on o2
    instance other3 on o3";
/// For both presets: instances use `quick`, and spares `cautious`.
const POLICY: &str = "takeover.start_deadline=10s takeover.shutdown_deadline=10s takeover.step_deadline=2s takeover.kexec_max=5s \
    fencing.level_deadline=5s fencing.power_effect_max=10s fencing.provider_effect_max=10s \
    brakes.hold_above_failed=9 brakes.hold_above_failed_per_domain=9";
const SYSTEM: &str = "node n1\nnode s1\nnode s2\ninstance web on n1";
const SERVICE: &str = "node n1 holder ports=0\nnode s1 holder on ports=0\nnode s2 holder on ports=0
    instance db on n1 held networks=0";

/// In seconds. Every deadline runs when the outage begins.
const OUTAGE_BEGINS: u64 = 6;
const OUTAGE_ENDS: u64 = 21;
/// The time that the nodes get to return after an outage, and a margin.
const RECOVERY_MAX: u64 = 45;

struct Deadline {
    site: &'static str,
    timeline: &'static str,
    /// In seconds.
    length: u64,
    /// The first line of output that shows that the node is given up.
    given_up: &'static str,
}

struct Outage {
    members: u32,
    /// Further keys.
    policy: &'static str,
    begins: &'static [&'static str],
    ends: &'static [&'static str],
    restarts_deadline: bool,
}

const OUTAGES: [Outage; 7] = [
    Outage {
        members: 3,
        policy: "",
        begins: &["leader loses its quorum"],
        ends: &["leader regains its quorum"],
        restarts_deadline: false,
    },
    Outage {
        members: 3,
        policy: "",
        begins: &["m1 is cut off", "m2 is cut off", "m3 is cut off"],
        ends: &["m1 recovers", "m2 recovers", "m3 recovers"],
        restarts_deadline: true,
    },
    Outage {
        members: 3,
        policy: "",
        begins: &["m3 dies", "m2 is cut off"],
        ends: &["m2 recovers"],
        restarts_deadline: true,
    },
    Outage {
        members: 4,
        policy: "",
        begins: &["m3 is cut off", "m4 is cut off"],
        ends: &["m3 recovers", "m4 recovers"],
        restarts_deadline: true,
    },
    Outage {
        members: 3,
        policy: "detection.members_min=3",
        begins: &["m3 is cut off"],
        ends: &["m3 recovers"],
        restarts_deadline: true,
    },
    Outage {
        members: 3,
        policy: "",
        begins: &["m2 is cut off", "m3 is cut off"],
        ends: &["leadership moves to m2", "m2 recovers", "m3 recovers"],
        restarts_deadline: true,
    },
    Outage {
        members: 3,
        policy: "",
        begins: &["m2 is cut off", "m3 is cut off"],
        ends: &["all members restart"],
        restarts_deadline: true,
    },
];

impl Deadline {
    /// When the node is given up, in whole seconds.
    fn play(&self, keys: &str, more: &str, until: u64) -> (u64, String) {
        let policies = format!("policy quick {POLICY} {keys}\npolicy cautious {POLICY} {keys}");
        let script = format!("{SITE}\n{policies}\n{}\n{}\n{more}\nuntil {until}s", self.site, self.timeline);
        let lines = world::play(&script).unwrap().lines;
        let story = format!("{script}\n----\n{lines}");

        let line = lines.lines().find(|line| line.contains(self.given_up));
        let line = line.unwrap_or_else(|| panic!("the node is not given up:\n{story}"));
        (line.trim().split_once('.').unwrap().0.parse().unwrap(), story)
    }

    fn cross_with_every_outage(&self) {
        let (undisturbed, story) = self.play("", "", self.length + 20);
        assert!(undisturbed >= self.length, "{story}");

        for outage in &OUTAGES {
            let mut lines = vec![format!("members {}", outage.members)];
            lines.extend(outage.begins.iter().map(|event| format!("at {OUTAGE_BEGINS}s {event}")));
            lines.extend(outage.ends.iter().map(|event| format!("at {OUTAGE_ENDS}s {event}")));

            // The output is read in whole seconds, and a stopwatch starts at the last pass of the outage.
            let earliest = match outage.restarts_deadline {
                true => OUTAGE_ENDS + self.length - 1,
                false => OUTAGE_ENDS - OUTAGE_BEGINS + undisturbed - 1,
            };
            let (given_up, story) =
                self.play(outage.policy, &lines.join("\n"), OUTAGE_ENDS + undisturbed + RECOVERY_MAX);
            assert!(given_up >= earliest, "the node has until {earliest}s:\n{story}");
            assert!(outage.restarts_deadline || given_up < OUTAGE_ENDS + undisturbed, "{story}");
        }
    }
}

#[test]
fn a_holder_that_cannot_stop() {
    let timeline = "at 0s n1 holder cannot unmount\nat 1s operator: move db";
    Deadline { site: SERVICE, timeline, length: 10, given_up: "power off n1" }.cross_with_every_outage();
}

#[test]
fn a_holder_that_has_died_at_rest() {
    let timeline = "at 0s n1 holder rests\nat 1s n1 holder stops\nat 1s operator: move db --end-users";
    Deadline { site: SERVICE, timeline, length: 70, given_up: "power off n1" }.cross_with_every_outage();
}

#[test]
fn a_spare_whose_holder_has_died() {
    let timeline = "at 1s s1 holder stops\nat 1s n1 hangs";
    Deadline { site: SERVICE, timeline, length: 10, given_up: "gives up on s1" }.cross_with_every_outage();
}

#[test]
fn a_system_that_ignores_its_shutdown() {
    let timeline = "at 0s ask n1 => hangs\nat 1s operator: drain n1 repair";
    Deadline { site: SYSTEM, timeline, length: 30, given_up: "power off n1" }.cross_with_every_outage();
}

#[test]
fn a_spare_that_gets_no_volume() {
    let timeline = "at 0s attach => hangs\nat 1s n1 hangs";
    Deadline { site: SYSTEM, timeline, length: 10, given_up: "gives up on s1" }.cross_with_every_outage();
}

#[test]
fn a_spare_that_does_not_boot() {
    let timeline = "at 0s s1 will not boot\nat 1s n1 hangs";
    Deadline { site: SYSTEM, timeline, length: 10, given_up: "gives up on s1" }.cross_with_every_outage();
}

#[test]
fn a_spare_that_does_not_answer_in_a_drill() {
    let timeline = "at 0s s1 will not boot\nat 1s operator: drill s1 weekly";
    Deadline { site: SYSTEM, timeline, length: 10, given_up: "power off s1" }.cross_with_every_outage();
}

#[test]
fn a_failed_node_that_is_powered_on_and_does_not_boot() {
    let timeline = "disarmed\nat 0s n1 will not boot\nat 0s n1 loses power
        at 2s operator: power-on n1 repaired\nat 3s operator: arm ready";
    Deadline { site: SYSTEM, timeline, length: 10, given_up: "moves from n1" }.cross_with_every_outage();
}
