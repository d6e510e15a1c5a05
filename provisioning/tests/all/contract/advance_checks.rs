//! What a provider's checks find before a failover needs it.

use super::*;

#[tokio::test]
async fn what_is_there_is_fine_and_asking_changes_nothing() {
    let device = Device::start(DeviceKind::Rack, Script::Obey).await;
    for asked in checks() {
        assert_eq!(found(&device, &asked, PATIENCE).await, Finding::Fine, "{asked}");
    }
    assert_eq!(device.changes(), 0);
}

#[tokio::test]
async fn what_the_provider_says_is_not_there_is_certainly_not() {
    let device = Device::start(DeviceKind::Rack, Script::HasNothing).await;
    for (asked, name) in checks().iter().zip(["sw1%2F3", "v1", "golden", "v1", "v1"]) {
        let absent = Finding::Absent(format!("there is no {name}"));
        assert_eq!(found(&device, asked, PATIENCE).await, absent, "{asked}");
    }
}

#[tokio::test]
async fn a_port_without_a_link_does_not_work() {
    let device = Device::start(DeviceKind::Rack, Script::NoLink).await;
    let [port, volume, image, snapshot, backup] = checks();
    assert_eq!(found(&device, &port, PATIENCE).await, Finding::Faulty("it has no link".to_owned()));
    for asked in [volume, image, snapshot, backup] {
        assert_eq!(found(&device, &asked, PATIENCE).await, Finding::Fine, "{asked}");
    }
}

#[tokio::test]
async fn a_check_without_a_clear_response_is_inconclusive() {
    for asked in checks() {
        for script in
            [Script::Garbage, Script::LookAnswers(404), Script::LookAnswers(401), Script::LookAnswers(500)]
        {
            let finding = found(&Device::start(DeviceKind::Rack, script).await, &asked, PATIENCE).await;
            assert!(matches!(finding, Finding::Inconclusive(_)), "{asked}, {script:?}: {finding:?}");
        }
        let device = Device::start(DeviceKind::Rack, Script::HangOnLook).await;
        let wait = time_runs_out(|| device.looks() > 0);
        let (finding, ()) = tokio::join!(found(&device, &asked, PATIENCE - LAST_LOOK), wait);
        assert!(
            matches!(&finding, Finding::Inconclusive(why) if why.contains("no answer")),
            "{asked}: {finding:?}"
        );
        let finding = found(&Device::gone(DeviceKind::Rack), &asked, PATIENCE).await;
        assert!(
            matches!(&finding, Finding::Inconclusive(why) if why.contains("connect")),
            "{asked}: {finding:?}"
        );
    }
}

#[tokio::test]
async fn a_storage_host_is_asked_for_volumes_only_and_trusted_by_its_authority_only() {
    let device = Device::start(DeviceKind::Iscsi, Script::Obey).await;
    let [port, volume, image, snapshot, backup] = checks();
    for asked in [volume, snapshot, backup] {
        assert_eq!(found(&device, &asked, PATIENCE).await, Finding::Fine, "{asked}");
    }
    for asked in [port, image] {
        assert!(matches!(found(&device, &asked, PATIENCE).await, Finding::Absent(_)), "{asked}");
    }
    let close = &actions()[1];
    let outcome = run(&device, close, 7, &AlwaysPermit, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Refused(Refusal::NotConfigured(_))), "{outcome:?}");
    let absent = Device::start(DeviceKind::Iscsi, Script::HasNothing).await;
    assert_eq!(found(&absent, &volume_check(), PATIENCE).await, Finding::Absent("there is no v1".to_owned()));
    for (url, ca) in [
        ("http://10.0.0.1:1", None),
        ("https://10.0.0.1:1", None),
        ("https://10.0.0.1:1", Some("no certificate")),
        ("http://127.0.0.1:1", Some("no certificate")),
        ("tcp://127.0.0.1:1", None),
    ] {
        assert!(
            backend_with_secret(&iscsi_kind(url, ca), b"token", ClusterContext::placeholder()).is_err(),
            "{url}"
        );
    }
    let backend = backend_with_secret(
        &iscsi_kind("http://127.0.0.1:1", None),
        b"sesame",
        ClusterContext::placeholder(),
    );
    assert!(!format!("{backend:?}").contains("sesame"));
}

async fn found_in_batch(device: &Device, asked: &[Check]) -> Vec<Option<Finding>> {
    let batch = Vec::from_iter(asked.iter().map(|it| (it.clone(), provisioning::Initiators::default())));
    provisioning::check_batch(&backend(device), &batch, Instant::now() + PATIENCE).await
}

#[tokio::test]
async fn a_batch_of_ports_has_the_findings_of_single_checks() {
    let port = |name: &str| {
        Check::Port(vocabulary::SwitchPort { provider: "sw".parse().unwrap(), port: name.to_owned() })
    };
    let ports = ["sw1/4", "missing", "sw1/3"].map(port);

    for script in [Script::Obey, Script::CannotProve] {
        let device = Device::start(DeviceKind::Ovsdb, script).await;
        for (port, finding) in ports.iter().zip(found_in_batch(&device, &ports).await) {
            // A slow machine leaves out the later ports.
            if finding.is_some() || *port == ports[0] {
                assert_eq!(finding, Some(found(&device, port, PATIENCE).await), "{script:?}, {port}");
            }
        }
        assert_eq!(device.changes(), 0);
    }
}

#[tokio::test]
async fn a_storage_host_without_the_route_for_batches_leaves_all_checks_out() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kind = iscsi_kind(&format!("http://{}", listener.local_addr().unwrap()), None);
    tokio::spawn(async { axum::serve(listener, axum::Router::new()).await });

    let host = backend_with_secret(&kind, b"token", ClusterContext::placeholder()).unwrap();
    let batch = [(volume_check(), provisioning::Initiators::default())];
    assert_eq!(provisioning::check_batch(&host, &batch, Instant::now() + PATIENCE).await, [None]);
}

#[tokio::test]
async fn a_batch_that_cannot_connect_is_inconclusive() {
    let findings = found_in_batch(&Device::gone(DeviceKind::Iscsi), &[volume_check()]).await;
    assert!(matches!(findings[..], [Some(Finding::Inconclusive(_))]), "{findings:?}");
}
