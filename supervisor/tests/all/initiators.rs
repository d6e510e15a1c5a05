//! A member compares the inventory's initiator names with the storage host's before any failover.

use crate::boot::apply;
use crate::daemon::*;
use axum::routing::get;
use policies::*;
use std::sync::Arc;
use supervisor::execute::drivers::Devices;
use supervisor::execute::executor::Executor;
use supervisor::security::seal::Seal;

/// What a new leader with this state asks first.
fn first_check(state: ClusterState) -> (Check, Box<Provider>, Initiators) {
    let (member, boot, index) = (MemberId(1), BootId(1), LogIndex(state.applied.0 + 1));
    let proposal = Proposal { at: Wall(0), by: "test".into(), command: Command::TookOver { member, boot } };
    let inputs = [
        Input::Voters(vec![member]),
        Input::Installed(Box::new(state)),
        Input::Leader { leader: Some(member) },
        Input::Applied { index, proposal },
    ];
    let mut engine = Engine::new(member, boot, "room");
    let asked = |output| match output {
        Output::Check { check, provider, expected, .. } => Some((check, provider, expected)),
        _ => None,
    };
    inputs.into_iter().flat_map(|input| engine.handle(Now::default(), input)).find_map(asked).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_name_of_the_active_node_or_of_a_fitting_spare_is_a_fault() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let storage = axum::Router::new()
        .route("/v1/volumes/v1", get(async || r#"{"holders":["iqn.n1"],"sessions":[],"newest":0}"#))
        .route("/v1/config/initiators", get(async || r#"["iqn.n1","iqn.s1"]"#));
    tokio::spawn(async move { axum::serve(listener, storage).await });
    for (active, hall, fault) in [
        ("iqn.n1", "b", None),
        ("iqn.node1", "b", Some("held by iqn.n1, but the initiator of n1 is iqn.node1")),
        ("iqn.n1", "a", Some("does not know iqn.typo of spare s1")),
    ] {
        let (dir, daemon) = one_member().await;
        let text = format!(
            r#"provider = [{{ name = "stor", kind = "iscsi", url = "http://{address}", token = "t" }}]
            node = [
                {{ name = "n1", initiator = "{active}" }},
                {{ name = "s1", initiator = "iqn.typo", labels = {{ hall = "{hall}" }} }},
            ]
            [[instance]]
            name = "web"
            node = "n1"
            needs = {{ hall = "a" }}
            volumes = [{{ provider = "stor", volume = "v1" }}]"#
        );
        apply(&daemon, toml::from_str(&text).unwrap()).await;
        let seal = Seal::load(&daemon.home.seal_key(), &daemon.config.cluster.id).unwrap();
        let executor = Executor::new(daemon.store.clone(), Arc::new(Devices::new(seal, dir.path().into())));
        let (check, provider, expected) = first_check(daemon.store.read(Clone::clone));
        match (executor.checker(check, &provider, expected.into()).await.1, fault) {
            (Finding::Fine, None) => {}
            (Finding::Faulty(why), Some(fault)) if why.contains(fault) => {}
            other => panic!("{other:?}"),
        }
        daemon.end().await;
    }
}
