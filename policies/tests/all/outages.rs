//! An outage ends at any moment between two heartbeats and two probes, on the real engines.

use crate::world;

const SITE: &str = "The port of the active node returns ten seconds after that of its spare.
    nas
    node n1 holder ports=0
    node n2 holder on ports=0
    instance db on n1 held networks=0 policy=cautious
    until 30s
    at 1s switch fails under n1 n2";

#[test]
fn the_active_node_keeps_its_power_whenever_its_spare_returns() {
    for back_at in (16_000..18_000).step_by(100) {
        let script =
            format!("{SITE}\nat {back_at}ms switch returns under n2\nat 26s switch returns under n1");
        let lines = world::play(&script).unwrap().lines;

        assert!(lines.contains("n1 is judged healthy"), "{script}\n----\n{lines}");
        assert!(!lines.contains("power off"), "{script}\n----\n{lines}");
    }
}
