//! What an operator learns before a node dies: a real member and `hactl` against the rack's BMCs.

use super::member::{Member, fails};
use crate::rack::{eventually, node};
use demo::rack::MachineState;
use policies::{FenceDevice, Identity, Node, Sealed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_passwords_and_swapped_or_doubled_bmcs_are_reported_beforehand() {
    let (member, rack) = Member::with_rack().await;
    let apply = |change: &dyn Fn(&mut Vec<Node>)| {
        let mut documents = rack.description().inventory().unwrap();
        change(&mut documents.nodes);
        member.apply(&documents)
    };
    let password =
        |text: &str| apply(&|nodes| *nodes[0].fencing[0].password_mut().unwrap() = Sealed(text.into()));
    fails(password("Abcdefghij0123456789X"), "at most 20 bytes");

    password("changed-last-week").unwrap();
    member.shows("status", "node/node-1: cannot be fenced: wrong password").await;
    member.shows("coverage", "none (node-1 cannot be fenced: wrong password").await;
    fails(member.hactl("node check node-1"), "Fix         apply the current user and password");

    apply(&|nodes| {
        (nodes[0].fencing, nodes[1].fencing) = (nodes[1].fencing.clone(), nodes[0].fencing.clone());
    })
    .unwrap();
    member.shows("status", "node/node-1: cannot be fenced: BMC belongs to another machine").await;
    member.shows("spare list", "failed its fence check").await;

    apply(&|nodes| {
        (nodes[1].fencing, nodes[1].identity) = (nodes[0].fencing.clone(), Identity::default());
        let FenceDevice::Ipmi { address, .. } = &mut nodes[1].fencing[0] else { panic!("not IPMI") };
        *address = address.replace("127.0.0.1", "localhost");
    })
    .unwrap();
    member.shows("status", "node/node-2: cannot be fenced: BMC shared with another node").await;
    fails(member.hactl("node power off node-2 --reason scrap --yes node-2"), "node-1 also uses");

    apply(&|_| {}).unwrap();
    let said = member.hactl("node check node-2").unwrap();
    assert!(said.contains("Identity    matches") && said.ends_with("node-2 can be fenced.\n"), "{said}");
    eventually("nothing needs attention", async || member.hactl("status").is_ok()).await;
    assert_eq!(rack.status().machines[&node(1)].life, MachineState::Running);
    rack.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drilled_spare_is_off_and_covers_again() {
    let (member, rack) = Member::with_rack().await;
    fails(member.hactl("spare drill node-1"), "not a free spare");
    // The spare covers nothing while the drill's power-off could still take effect.
    let short = "fencing.power_effect_max=8s fencing.level_deadline=8s";
    member.hactl(&format!("policy set cautious {short} --reason test")).unwrap();
    let said = member.hactl("spare drill node-2 --wait=1m").unwrap();
    assert!(said.contains("drill passed: answered"), "{said}");
    assert_eq!(rack.status().machines[&node(2)].life, MachineState::Off);
    member.shows("status", "healthy   node-2").await;
    rack.stop().await;
}
