//! Switches that really forward, and lie. VLANs are Linux bridges and cables are veth pairs, in a network namespace for each test.

use super::*;
use crate::device::netconf::Switch;
use crate::device::netconf::model::{StateSource, ip};
use provisioning::{ChangeStage, DesiredState, Provider as _};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use test_support::outage::{in_namespaces, runtime};

/// Sends a frame from the first device every 10 ms. Succeeds when one arrives at the second, and exits with 3 after the given seconds.
const PROBE: &str = "
import select, socket, sys, time
out, into = (socket.socket(socket.AF_PACKET, socket.SOCK_RAW) for _ in 'ab')
out.bind((sys.argv[1], 0)); into.bind((sys.argv[2], 0x88b5))
frame, end = bytes.fromhex('ffffffffffff02000000000188b5') + bytes(46), time.monotonic() + float(sys.argv[3])
while time.monotonic() < end:
    try: out.send(frame)
    except OSError: pass  # The cable has no link.
    if select.select([into], [], [], 0.01)[0]: sys.exit(0)
sys.exit(3)";

fn probe(from: &str, to: &str, time: Duration) -> Command {
    let mut python = Command::new("python3");
    python.args(["-ISc", PROBE, from, to, &time.as_secs_f32().to_string()]);
    python
}

/// Asserts whether the node's end of this cable reaches a client in the VLAN.
#[track_caller]
fn assert_passes(cable: &str, vlan: u16, passes: bool) {
    let time = if passes { PATIENCE } else { Duration::from_millis(200) };
    let status = probe(&format!("node-{cable}"), &format!("client{vlan}"), time).status().unwrap();
    assert_eq!(status.code(), Some(if passes { 0 } else { 3 }), "{cable} in VLAN {vlan}");
}

fn with_network(test: impl AsyncFnOnce()) {
    in_namespaces(|| {
        ip("link set lo up");
        for vlan in [10, 20] {
            ip(&format!("link add vlan{vlan} up type bridge"));
            ip(&format!("link add uplink{vlan} up master vlan{vlan} type veth peer client{vlan}"));
            ip(&format!("link set client{vlan} up"));
        }
        runtime().block_on(test());
    });
}

/// A switch with the ports of [`model`]. Its cables are named `ae1` and so on, for the name `a`.
async fn cabled(name: &str) -> (Device, Arc<Mutex<Switch>>) {
    for port in ["e1", "e2", "e3"] {
        ip(&format!("link add node-{name}{port} up type veth peer {name}{port}"));
    }
    let mut model = Model { devices: Some(name.to_owned()), ..model() };
    model.apply();
    start(model, Script::Obey).await
}

/// Requests the change, and returns the reading that shows that it has not happened.
async fn not_reached(ports: &Backend, action: &Action, token: u64) -> String {
    let (desired, deadline) = (DesiredState::new(action, None).unwrap(), Instant::now() + PATIENCE);
    ports.act(&desired, LogIndex(token), &AlwaysPermit, deadline).await.unwrap();
    let state = ports.look(&desired, deadline).await.unwrap();
    assert_eq!(state.stage, ChangeStage::NotYet, "{}", state.reading);
    state.reading
}

#[test]
fn a_closed_port_passes_nothing_and_an_opened_one_only_its_new_vlan() {
    with_network(async || {
        let (device, _) = cabled("a").await;
        let ports = provider(&[&device], "");
        for (port, cables) in [("e1", &["ae1"][..]), ("Po1", &["ae2", "ae3"])] {
            cables.iter().for_each(|cable| assert_passes(cable, 10, true));
            done(run(&ports, close(port), 7).await);
            cables.iter().for_each(|cable| assert_passes(cable, 10, false));
            done(run(&ports, open(port, 20, &[]), 8).await);
            cables.iter().for_each(|cable| assert_passes(cable, 20, true));
            assert_passes(cables[0], 10, false);
        }
        // A held instance's spare is running on an open port.
        done(run(&ports, open("e1", 20, &[]), 9).await);
        assert_passes("ae1", 20, true);
    });
}

#[test]
fn a_switch_that_accepts_and_forwards_on_is_believed_only_once_it_has_applied() {
    with_network(async || {
        let (device, switch) = cabled("a").await;
        let ports = provider(&[&device], "");
        for (port, stuck) in [("e1", "e1"), ("Po1", "e3")] {
            switch.lock().unwrap().model.stuck = [stuck.to_owned()].into();
            let reading = not_reached(&ports, &close(port), 7).await;
            assert!(reading.ends_with(&format!("{stuck} disabled (admin UP, oper UP)")), "{reading}");
            assert_passes(&format!("a{stuck}"), 10, true);
            switch.lock().unwrap().model.stuck.clear();
            switch.lock().unwrap().model.apply();
            done(run(&ports, close(port), 7).await);
            assert_passes(&format!("a{stuck}"), 10, false);
        }
        // Down, but about to come up.
        switch.lock().unwrap().model.stuck = ["e1".to_owned()].into();
        not_reached(&ports, &open("e1", 10, &[]), 8).await;
        let closed = DesiredState::new(&close("e1"), None).unwrap();
        assert_eq!(ports.look(&closed, Instant::now() + PATIENCE).await.unwrap().stage, ChangeStage::NotYet);
    });
}

#[test]
fn a_node_that_is_off_neither_proves_a_port_closed_nor_keeps_it_from_opening() {
    with_network(async || {
        let (device, switch) = cabled("a").await;
        let ports = provider(&[&device], "");
        ip("link set node-ae1 down");
        assert_eq!(check(&ports, "e1").await, Finding::Fine);
        assert_eq!(
            done(run(&ports, open("e1", 20, &[]), 7).await),
            "e1 enabled (admin UP, oper DOWN), vlan 20"
        );
        switch.lock().unwrap().model.stuck = ["e1".to_owned()].into();
        assert!(not_reached(&ports, &open("e1", 10, &[]), 8).await.ends_with("vlan 20"));
        assert_eq!(not_reached(&ports, &close("e1"), 9).await, "e1 disabled (admin UP, oper DOWN)");
        ip("link set node-ae1 up");
        assert_passes("ae1", 20, true);
    });
}

#[test]
fn statuses_that_only_repeat_the_configuration_are_contradicted_by_the_counter() {
    with_network(async || {
        let (device, switch) = cabled("a").await;
        switch.lock().unwrap().model.state_source = StateSource::Configuration;
        switch.lock().unwrap().model.stuck = ["e1".to_owned()].into();
        // No frame arrives in the other VLAN, so it sends until it is killed.
        let mut sender = tokio::process::Command::from(probe("node-ae1", "client20", PATIENCE));
        let _sender = sender.kill_on_drop(true).spawn().unwrap();
        assert!(
            probe("client20", "client10", PATIENCE).status().unwrap().success(),
            "the sender has started"
        );
        let reading = not_reached(&provider(&[&device], ""), &close("e1"), 7).await;
        assert_eq!(reading, "e1 disabled (admin DOWN, oper DOWN), but e1 still receives");
    });
}

#[test]
fn a_bond_on_two_switches_closes_only_on_both_and_opens_on_either() {
    with_network(async || {
        let ((a, _), (b, switch_b)) = (cabled("a").await, cabled("b").await);
        let (ports, address) = (provider(&[&a, &b], ""), b.url());
        assert_eq!(check(&ports, "Po1").await, Finding::Fine);
        done(run(&ports, close("Po1"), 7).await);
        ["ae2", "be3"].iter().for_each(|cable| assert_passes(cable, 10, false));
        done(run(&ports, open("Po1", 10, &[]), 8).await);
        ["ae2", "be3"].iter().for_each(|cable| assert_passes(cable, 10, true));

        // Its management hangs, and it forwards on.
        switch_b.lock().unwrap().script = Script::HangOnLook;
        let opens = effect(open("Po1", 20, &[]), 9);
        let outcome =
            carry_out(&ports, &opens, None, &AlwaysPermit, Instant::now() + Duration::from_secs(10));
        assert!(done(outcome.await).contains(&format!("switch {address}: timed out")));
        assert_passes("ae2", 20, true);

        drop(b);
        assert!(not_reached(&ports, &close("Po1"), 10).await.contains(&format!("switch {address}: ")));
        assert_passes("ae2", 20, false);
        assert_passes("be3", 10, true);
        assert!(matches!(check(&ports, "Po1").await, Finding::Inconclusive(why) if why.contains(&address)));
        done(run(&ports, open("Po1", 10, &[]), 11).await);
        assert_passes("ae2", 10, true);
    });
}
