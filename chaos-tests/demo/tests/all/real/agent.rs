//! The real agent on the rack's machines, as a member hears it.

use super::bmc::ipmitool_ok;
use super::with_agent;
use crate::rack::*;
use agent_protocol::heartbeat::{self, Beat};
use agent_protocol::key::Key;
use demo::rack::{Fault, MachineState, Path, RackSpec};
use policies::{DownReport, Epoch};
use std::collections::BTreeSet;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

/// A beat that came to a member: who, by which path, in which epoch.
async fn beat(member: &UdpSocket, key: &Key) -> Beat {
    let mut datagram = [0; 128];
    let (length, _) = timeout(PATIENCE, member.recv_from(&mut datagram)).await.unwrap().unwrap();
    heartbeat::verify(&datagram[..length], key).unwrap()
}

async fn receive_down_report(member: &UdpSocket, key: &Key) -> DownReport {
    loop {
        if let Some(gasp) = beat(member, key).await.heartbeat.down_report {
            return gasp;
        }
    }
}

#[tokio::test]
async fn heartbeats_of_the_real_agent_take_every_path_that_is_there() {
    let member = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let members = vec![member.local_addr().unwrap().to_string()];
    let (rack, _dir) = start_with(&RackSpec { members, ..spec(1, 0) }, with_agent()).await;
    let key: Key = rack.description().machine(&node(1)).unwrap().agent_key.0.parse().unwrap();

    let mut paths = BTreeSet::new();
    while paths.len() < 2 {
        let beat = beat(&member, &key).await;
        assert_eq!(beat.heartbeat.epoch, Epoch(1));
        paths.insert(beat.path);
    }
    let mut writes = None;
    while writes.is_none() {
        writes = beat(&member, &key).await.heartbeat.write_age;
    }
    assert!(rack.fault(&node(1), Fault::CutNic { path: Path::A }).await);
    // What was sent before the cut may still be waiting in the socket.
    let mut in_a_row = 0;
    let deadline = Instant::now() + PATIENCE;
    while in_a_row < 10 {
        assert!(Instant::now() < deadline, "path a is still heard");
        in_a_row = if beat(&member, &key).await.path == 1 { in_a_row + 1 } else { 0 };
    }
    assert!(rack.fault(&node(1), Fault::Panic { gasp: true }).await);
    assert_eq!(receive_down_report(&member, &key).await, DownReport::Panic);

    assert!(rack.fault(&node(1), Fault::PowerOff).await);
    assert!(rack.fault(&node(1), Fault::PowerOn).await);
    // The farewells of the last start may still be waiting.
    while beat(&member, &key).await.heartbeat.down_report.is_some() {}
    let described = rack.description().clone();
    let soft = move || ipmitool_ok(&described, &node(1), 17, "chassis power soft");
    tokio::task::spawn_blocking(soft).await.unwrap();
    assert_eq!(receive_down_report(&member, &key).await, DownReport::Shutdown);
    assert!(rack.reaches(&node(1), MachineState::Off, Instant::now() + PATIENCE).await);
    rack.stop().await;
}
