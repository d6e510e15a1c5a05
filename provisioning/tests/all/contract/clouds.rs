//! Rows of the contract for clouds only, and what differs between their variants.

use super::*;
use provisioning::{Initiators, check_against};
use serde_json::json;

fn action(is_it: fn(&Action) -> bool) -> Action {
    cloud_actions().into_iter().find(is_it).unwrap()
}

/// Each isolation, with the check that announces it.
fn isolations() -> [(Action, Check); 2] {
    let provider = || "cloud".parse::<ProviderId>().unwrap();
    let volume = Volume { provider: provider(), volume: cloud::HELD.parse().unwrap() };
    let port = SwitchPort { provider: provider(), port: cloud::NIC.to_owned() };
    [
        (action(|it| matches!(it, Action::Revoke { .. })), Check::Volume(volume)),
        (action(|it| matches!(it, Action::ClosePort { .. })), Check::Port(port)),
    ]
}

#[tokio::test]
async fn what_cannot_be_proven_is_known_beforehand() {
    for variant in CloudVariant::ALL {
        let device = Device::start(DeviceKind::Cloud(variant), Script::Obey).await;
        for (_, asked) in isolations() {
            match (found(&device, &asked, PATIENCE).await, variant.isolates()) {
                (Finding::Fine, true) | (Finding::Unprovable(_), false) => {}
                (finding, _) => panic!("{variant:?}, {asked}: {finding:?}"),
            }
        }
    }
}

/// What is found beforehand of a volume whose instance runs on this node, and how the revoke then ends.
async fn check_and_revoke(device: &Device, volume: &str, holder: &str) -> (Finding, Outcome) {
    let (backend, deadline) = (backend(device), Instant::now() + PATIENCE);
    let node: NodeId = "n1".parse().unwrap();
    let volume = Volume { provider: "cloud".parse().unwrap(), volume: volume.parse().unwrap() };
    let described = Initiators { active: Some((node.clone(), holder.to_owned())), spares: [].into() };
    let finding = check_against(&backend, &Check::Volume(volume.clone()), &described.into(), deadline).await;
    let revoke = Action::Revoke { node, provider: volume.provider, volume: volume.volume };
    (finding, carry_out(&backend, &effect(&revoke, 7), Some(holder), &AlwaysPermit, deadline).await)
}

#[tokio::test]
async fn a_volume_of_another_server_is_reported_beforehand() {
    let ended = check_and_revoke(&Device::start(CLOUD, Script::Obey).await, cloud::HELD, cloud::NODE).await;
    let (Finding::Faulty(why), Outcome::Refused(Refusal::HeldByOther(_))) = &ended else {
        panic!("{ended:?}")
    };
    assert!(why.contains(cloud::ACTIVE), "{why}");
}

#[tokio::test]
async fn what_even_a_trusted_back_end_cannot_prove_is_reported_beforehand() {
    let device = Device::start(CLOUD, Script::Obey).await;
    for (volume, holder, reason) in
        [(cloud::SHARED, cloud::ACTIVE, "multi-attach"), (cloud::FREE, cloud::OTHER, "volume connector")]
    {
        let ended = check_and_revoke(&device, volume, holder).await;
        let (Finding::Unprovable(before), Outcome::Done(Confirmation::Asked(after))) = &ended else {
            panic!("{ended:?}")
        };
        assert!(before.contains(reason) && after.contains(reason), "{ended:?}");
    }
}

#[tokio::test]
async fn an_attachment_that_outlives_its_detach_is_deleted_only_where_that_proves_nothing() {
    let [(revoke, _), _] = isolations();
    let untrusted = Device::start(DeviceKind::Cloud(CloudVariant::Epoxy), Script::KeepAttachment).await;
    let outcome = run(&untrusted, &revoke, 7, &AlwaysPermit, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::Asked(_))), "{outcome:?}");
    let outcome = in_vain(&Device::start(CLOUD, Script::KeepAttachment).await, &revoke).await;
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
}

/// At one cloud, so each step meets what the earlier ones left.
#[tokio::test]
async fn the_steps_of_a_failover_succeed_in_order_in_every_cloud_variant() {
    let [_, close, attach, vif, snapshot, boot, _, clean, claim] = cloud_actions().try_into().unwrap();
    for variant in CloudVariant::ALL {
        let device = Device::start(DeviceKind::Cloud(variant), Script::Obey).await;
        crate::done(run(&device, &claim, 7, &AlwaysPermit, PATIENCE).await);
        match (check_and_revoke(&device, cloud::HELD, cloud::ACTIVE).await, variant.isolates()) {
            ((Finding::Fine, outcome), true) if is_done(&outcome) => {}
            ((Finding::Unprovable(_), Outcome::Done(Confirmation::Asked(_))), false) => {}
            (ended, _) => panic!("{variant:?}: {ended:?}"),
        }
        for step in [&close, &snapshot, &attach, &vif, &boot, &clean] {
            let outcome = run(&device, step, 7, &AlwaysPermit, PATIENCE).await;
            assert!(succeeded(&device, step, &outcome), "{variant:?}, {step}: {outcome:?}");
        }
        assert_eq!(device.changes(), 8, "{variant:?}");
    }
}

#[tokio::test]
async fn a_cloud_that_nobody_vouches_for_proves_no_isolation() {
    let device = Device::start(CLOUD, Script::Obey).await;
    let mut kind = cloud_kind(&device.url());
    let ProviderKind::Openstack { trust, .. } = &mut kind else { panic!("{kind:?}") };
    *trust = CloudTrust::default();
    let backend = backend_with_secret(&kind, b"token", ClusterContext::placeholder()).unwrap();
    for ((action, asked), key) in
        isolations().into_iter().zip(["trust.volume_backends", "trust.port_unbinding"])
    {
        let deadline = Instant::now() + PATIENCE;
        let finding = check(&backend, &asked, deadline).await;
        assert!(matches!(&finding, Finding::Unprovable(why) if why.contains(key)), "{finding:?}");
        let outcome =
            carry_out(&backend, &effect(&action, 7), Some(known_as(CLOUD, &action)), &AlwaysPermit, deadline)
                .await;
        assert!(
            matches!(&outcome, Outcome::Done(Confirmation::Asked(why)) if why.contains(key)),
            "{outcome:?}"
        );
    }
    assert_eq!(device.changes(), 2, "both are requested all the same");
}

#[test]
fn a_trusted_back_end_is_named_without_its_pool() {
    for (name, is_good) in [("storage@lio", true), ("storage@lio#pool", false), ("lio", false)] {
        let mut kind = cloud_kind("http://127.0.0.1:1");
        let ProviderKind::Openstack { trust, .. } = &mut kind else { panic!("{kind:?}") };
        trust.volume_backends = [name.to_owned()].into();
        assert_eq!(kind.check().is_ok(), is_good, "{name}");
    }
}

/// Or cleaning that spare would unbind the port under the next one.
#[tokio::test]
async fn a_port_that_was_attached_but_never_bound_is_taken_back_too() {
    let device = Device::start(DeviceKind::Cloud(CloudVariant::Caracal), Script::Obey).await;
    let [_, (close, _)] = isolations();
    for step in [close.clone(), action(|it| matches!(it, Action::AttachVif { .. })), close] {
        assert!(is_done(&run(&device, &step, 7, &AlwaysPermit, PATIENCE).await), "{step}");
    }
    assert_eq!(device.asked_for()["port"]["binding:profile"], json!({ "ha_from": cloud::NODE }));
}

#[tokio::test]
async fn the_configuration_drive_has_the_addresses_on_the_spares_bond() {
    let device = Device::start(DeviceKind::Cloud(CloudVariant::Caracal), Script::Obey).await;
    crate::done(
        run(&device, &action(|it| matches!(it, Action::AttachVif { .. })), 7, &AlwaysPermit, PATIENCE).await,
    );
    assert!(is_done(
        &run(&device, &action(|it| matches!(it, Action::SetBoot { .. })), 7, &AlwaysPermit, PATIENCE).await
    ));
    let network = "88888888-8888-4888-8888-888888888888";
    let expected = json!({
        "links": [
            { "id": "iface0", "type": "phy", "ethernet_mac_address": "52:54:00:00:00:02", "mtu": 9000 },
            { "id": "iface1", "type": "phy", "ethernet_mac_address": "52:54:00:00:00:03", "mtu": 9000 },
            { "id": "bond0", "type": "bond", "ethernet_mac_address": "52:54:00:00:00:01", "mtu": 9000,
              "bond_mode": "802.3ad", "bond_links": ["iface0", "iface1"] },
        ],
        "networks": [
            { "id": "network0", "type": "ipv4", "link": "bond0", "network_id": network,
              "ip_address": "192.0.2.7", "netmask": "255.255.255.128",
              "routes": [{ "network": "198.51.100.0", "netmask": "255.255.255.0", "gateway": "192.0.2.2" }] },
            { "id": "network1", "type": "ipv6", "link": "bond0", "network_id": network,
              "ip_address": "2001:db8::7", "netmask": "ffff:ffff:ffff:ffff::",
              "routes": [{ "network": "::", "netmask": "::", "gateway": "2001:db8::1" }] },
        ],
        "services": [{ "type": "dns", "address": "192.0.2.3" }],
    });
    assert_eq!(device.asked_for()["configdrive"]["network_data"], expected);
}

#[tokio::test]
async fn a_deployment_that_a_cloud_has_lost_is_reported_long_before_the_time_is_over() {
    let mut actions = cloud_actions().into_iter();
    let deploys = actions.find(|action| matches!(action, Action::SetBoot { .. })).unwrap();
    let device = Device::start(CLOUD, Script::Lose).await;
    let (outcome, ()) = tokio::join!(
        run(&device, &deploys, 7, &AlwaysPermit, PATIENCE * 10),
        time_runs_out(|| device.looks_since() > 0)
    );
    match outcome {
        Outcome::Unknown(UnknownReason::NoAnswer { waited }) => {
            assert!(u128::from(waited.0) < (PATIENCE * 2).as_millis(), "{waited}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(device.changes(), 1, "nothing sends it again by itself");
}

#[tokio::test]
async fn a_fenced_node_that_its_cloud_has_noted_as_on_is_switched_off_before_it_is_cleaned() {
    let mut actions = cloud_actions().into_iter();
    let cleans = actions.find(|action| matches!(action, Action::Clean { .. })).unwrap();
    let device = Device::start(CLOUD, Script::ForgotToSwitchOff).await;
    assert!(is_done(&run(&device, &cleans, 7, &AlwaysPermit, PATIENCE).await));
}

#[tokio::test]
async fn a_cloud_takes_nothing_from_anybody_but_the_node() {
    let device = Device::start(CLOUD, Script::HeldByOther).await;
    let actions = cloud_actions();
    let [_, _, attach, vif, snapshot, ..] = actions.as_slice() else { panic!("{actions:?}") };
    for action in [attach, vif, snapshot] {
        let outcome = run(&device, action, 7, &AlwaysPermit, PATIENCE).await;
        let Outcome::Refused(Refusal::HeldByOther(who)) = &outcome else { panic!("{action}: {outcome:?}") };
        assert!(who.contains(cloud::OTHER), "{who}");
    }
    let claimed = Outcome::Refused(Refusal::HeldByOther(format!(
        "another Ironic user (instance_uuid {})",
        cloud::OTHER
    )));
    for action in [&actions[5], &actions[8]] {
        assert_eq!(run(&device, action, 7, &AlwaysPermit, PATIENCE).await, claimed, "{action}");
    }
    // Nor does a revocation that comes late, when another has the volume.
    let free = cloud::FREE.parse().unwrap();
    let revoke =
        Action::Revoke { node: "n1".parse().unwrap(), provider: "cloud".parse().unwrap(), volume: free };
    let outcome = run(&device, &revoke, 7, &AlwaysPermit, PATIENCE).await;
    assert!(matches!(&outcome, Outcome::Refused(Refusal::HeldByOther(_))), "{outcome:?}");
    assert_eq!(device.changes(), 0);
}

/// Ironic unbinds what it notes, whoever has it by then.
#[tokio::test]
async fn nobody_gets_a_port_that_ironic_still_notes_for_a_locked_node() {
    let device = Device::start(CLOUD, Script::KeepSessions).await;
    let vif = cloud_actions().remove(3);
    let outcome = run(&device, &vif, 7, &AlwaysPermit, PATIENCE).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = &outcome else { panic!("{outcome:?}") };
    assert!(why.contains(cloud::OTHER) && why.contains("is locked by conductor-1"), "{why}");
    assert_eq!(device.changes(), 0);
}

/// Until the new one is there the older ones may be the last.
#[tokio::test]
async fn what_a_cloud_could_not_make_is_refused_and_leaves_nothing() {
    for action in [cloud_actions().remove(4), cloud_actions().remove(6)] {
        let device = Device::start(CLOUD, Script::Fails).await;
        let outcome = run(&device, &action, 7, &AlwaysPermit, PATIENCE).await;
        let Outcome::Refused(Refusal::DeviceRefused(why)) = &outcome else { panic!("{action}: {outcome:?}") };
        assert!(why.contains("error"), "{why}");
        let desired = DesiredState::new(&action, Some(cloud::NODE)).unwrap();
        let state = backend(&device).look(&desired, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(state.reading, "", "{action}");
    }
}

#[tokio::test]
async fn a_claim_that_came_too_late_is_refused_and_not_in_the_way() {
    let (device, claim) = (Device::start(CLOUD, Script::Fails).await, cloud_actions().remove(8));
    for _ in 0..2 {
        let why = "it could not be claimed: none of the requested nodes are available".to_owned();
        let outcome = run(&device, &claim, 7, &AlwaysPermit, PATIENCE).await;
        assert_eq!(outcome, Outcome::Refused(Refusal::DeviceRefused(why)));
    }
    assert_eq!(device.changes(), 2, "the second one was asked for anew");
}

#[tokio::test]
async fn a_cloud_says_what_it_has() {
    let provider = || "cloud".parse::<ProviderId>().unwrap();
    let free = |node: &str| Check::Free(CloudNode { provider: provider(), node: node.to_owned() });
    let checks = [
        Check::Port(SwitchPort { provider: provider(), port: cloud::NIC.to_owned() }),
        Check::Volume(Volume { provider: provider(), volume: cloud::HELD.parse().unwrap() }),
        free(cloud::NODE),
        Check::Boot(Boot { provider: provider(), image: "golden".to_owned() }),
    ];
    let device = Device::start(CLOUD, Script::Obey).await;
    assert_eq!(found(&device, &free(cloud::NODE), PATIENCE).await, Finding::Unclaimed);
    assert!(is_done(&run(&device, &cloud_actions().remove(8), 7, &AlwaysPermit, PATIENCE).await));
    for asked in &checks {
        assert_eq!(found(&device, asked, PATIENCE).await, Finding::Fine, "{asked}");
    }
    let used = found(&device, &free(cloud::FENCED), PATIENCE).await;
    assert_eq!(used, Finding::Faulty("it is Active, in maintenance".to_owned()));
    let device = Device::start(CLOUD, Script::HasNothing).await;
    for asked in &checks[..3] {
        let finding = found(&device, asked, PATIENCE).await;
        assert!(matches!(finding, Finding::Absent(_)), "{asked}: {finding:?}");
    }
    let unknown = Check::Boot(Boot { provider: provider(), image: "silver".to_owned() });
    assert_eq!(
        found(&device, &unknown, PATIENCE).await,
        Finding::Absent("no deployment is called silver; add it to [provider.deployments]".to_owned())
    );
}
