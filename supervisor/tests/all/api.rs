//! The API over real TLS with real stores: who is let in, who is sent where, what is committed, what is refused.

use crate::daemon::*;
use ha_api::ErrorCode;
use ha_api::client::{Client, ClientError};
use ha_api::types::{
    AddMemberRequest, ApplyRequest, ClusterStatus, Committed, EventList, MemberList, NodeDetail, ProblemPage,
    ReasonRequest,
};
use policies::detect::flight::FlightEntry;
use policies::{Documents, MemberId, NodeView, View};
use reqwest::Method;
use std::net::SocketAddr;
use std::time::Duration;
use supervisor::base::clock;
use supervisor::base::config::Home;
use supervisor::security::auth::{Role, create_token};
use supervisor::setup::init;

fn code(error: &ClientError) -> Option<ErrorCode> {
    match error {
        ClientError::Refused(problem) => Some(problem.code),
        _ => None,
    }
}

fn reason() -> ReasonRequest {
    ReasonRequest { reason: "because".into() }
}

fn node(text: &str) -> ApplyRequest {
    let documents: Documents = toml::from_str(text).unwrap();
    ApplyRequest { documents }
}

const NODE: &str = "[[node]]\nname = \"n1\"\n[[node.fencing]]\ndriver = \"ipmi\"\naddress = \"127.0.0.1:623\"\n\
                    user = \"ha\"\npassword = \"calvin-secret\"\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_asks_decides_what_is_allowed() {
    let (_dir, daemon) = one_member().await;
    let nobody = Client::open(&token_context(&daemon, "hat_0000"), PATIENCE).unwrap();
    let refused = nobody.get::<ClusterStatus>("/v1/status").await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NotAuthenticated));
    for path in ["/healthz", "/metrics", "/openapi.json", "/v1/events", "/nowhere"] {
        let refused = nobody.get::<serde_json::Value>(path).await.unwrap_err();
        assert_eq!(code(&refused), Some(ErrorCode::NotAuthenticated), "{path}");
    }
    let (token, _) = create_token(&daemon.home.tokens(), "grafana", Role::Reader, clock::wall()).unwrap();
    let reader = Client::open(&token_context(&daemon, &token), PATIENCE).unwrap();
    assert_eq!(reader.get::<ClusterStatus>("/v1/status").await.unwrap().cluster, "test");
    let refused = reader.order::<Committed>(Method::POST, "/v1/arm", &reason()).await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NotAllowed));
    assert!(!daemon.store.read(|state| state.armed.armed));

    let (token, _) = create_token(&daemon.home.tokens(), "deploy", Role::Operator, clock::wall()).unwrap();
    let operator = Client::open(&token_context(&daemon, &token), PATIENCE).unwrap();
    operator.order::<Committed>(Method::POST, "/v1/arm", &reason()).await.unwrap();
    assert_eq!(daemon.store.read(|state| state.armed.order.by.to_string()), "token/deploy");
    daemon.client().order::<Committed>(Method::POST, "/v1/disarm", &reason()).await.unwrap();
    assert_eq!(daemon.store.read(|state| state.armed.order.by.to_string()), "admin");
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_of_another_cluster_open_nothing() {
    let (_dir, daemon) = one_member().await;
    let (_other_dir, other) = one_member().await;
    let context = |text: String, name: &str| {
        let path = other.home.dir().join(name);
        std::fs::write(&path, text).unwrap();
        Client::open(&path, PATIENCE).unwrap()
    };
    let theirs = std::fs::read_to_string(other.home.hactl()).unwrap();
    let here = theirs.replace(&other.config.member.api_addr, &daemon.config.member.api_addr);
    // They do not trust us ...
    let refused = context(here.clone(), "here.toml").get::<ClusterStatus>("/v1/status").await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NotAuthenticated), "{refused:?}");
    assert!(refused.to_string().contains("this member belongs to another cluster"), "{refused}");
    let outdated = theirs.replace("[\"", &format!("[\"https://{}\", \"", daemon.config.member.api_addr));
    context(outdated, "outdated.toml").get::<ClusterStatus>("/v1/status").await.unwrap();
    // ... and if they did, their certificate would not be trusted here, and the order certainly not be carried out.
    let ca = format!("ca = \"{}\"", daemon.home.ca_cert().display());
    let trusting = context(here.replace("ca = \"ca.pem\"", &ca), "trusting.toml");
    let refused = trusting.order::<Committed>(Method::POST, "/v1/arm", &reason()).await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NotAuthenticated), "{refused:?}");
    assert!(refused.to_string().contains("your client certificate belongs to another"), "{refused}");
    assert!(!daemon.store.read(|state| state.armed.armed));
    daemon.end().await;
    other.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_strangers_do_not_hold_the_places_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::new(dir.path().join("m1"));
    init::init(&home, MemberId(1), "test", addresses(), jiff::Timestamp::now()).unwrap();
    let text = std::fs::read_to_string(home.config()).unwrap();
    let limits = "\n[api]\nconnections_max = 2\nheader_time_max = \"100ms\"\n";
    std::fs::write(home.config(), text + limits).unwrap();
    let daemon = Daemon::start(home).await;
    daemon.leads().await;
    let address = daemon.config.member.api_addr.clone();
    let unauthenticated: Vec<_> = (0..5).map(|_| std::net::TcpStream::connect(&address).unwrap()).collect();
    assert_eq!(daemon.client().get::<ClusterStatus>("/v1/status").await.unwrap().cluster, "test");
    drop(unauthenticated);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secrets_are_sealed_on_the_way_in_and_hidden_on_the_way_out() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    let apply =
        async |text: &str| client.order::<serde_json::Value>(Method::POST, "/v1/apply", &node(text)).await;
    let first = apply(NODE).await.unwrap();
    assert_eq!(first["objects"][0]["change"], "created");
    let again = apply(NODE).await.unwrap();
    assert_eq!(
        (&again["objects"][0]["change"], &again["index"]),
        (&"unchanged".into(), &serde_json::Value::Null)
    );
    let changed = apply(&NODE.replace("calvin", "hobbes")).await.unwrap();
    assert_eq!(changed["objects"][0]["change"], "configured");

    let stored = daemon.store.read(|state| serde_json::to_string(state).unwrap());
    assert!(stored.contains("sealed:v1:") && !stored.contains("-secret"), "{stored}");
    let shown = serde_json::to_string(&client.get::<NodeDetail>("/v1/nodes/n1").await.unwrap()).unwrap();
    assert!(shown.contains("sealed:unchanged") && !shown.contains("sealed:v1:"), "{shown}");
    let kept = apply(&NODE.replace("calvin-secret", "sealed:unchanged")).await.unwrap();
    assert_eq!(kept["objects"][0]["change"], "unchanged");
    until("the history is written", || {
        let store = daemon.store.clone();
        let search = async move { store.history().query(raft_store::Query::default()).await };
        let found =
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(search)).unwrap();
        let text = serde_json::to_string(&found).unwrap();
        assert!(!text.contains("-secret"));
        found.len() >= 2
    })
    .await;
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_order_is_found_by_its_index_at_once() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    client.order::<serde_json::Value>(Method::POST, "/v1/apply", &node(NODE)).await.unwrap();
    let Committed { index, events, .. } =
        client.order(Method::POST, "/v1/nodes/n1/fence", &reason()).await.unwrap();
    let is_fence =
        |kind| matches!(kind, policies::EventKind::FenceRequested { node, .. } if node.as_str() == "n1");
    assert!(events[0].kind().is_some_and(is_fence), "{events:?}");
    let state: serde_json::Value = client.get(&format!("/v1/orders/{}", index.0)).await.unwrap();
    assert_eq!(
        (&state["stage"], &state["order"]["values"]["reason"]),
        (&"under_way".into(), &"because".into())
    );
    let refused = client.get::<serde_json::Value>("/v1/orders/4711").await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NotThere));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_name_the_key_and_change_nothing() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    let problem = |error: ClientError| match error {
        ClientError::Refused(problem) => problem,
        other => panic!("{other:?}"),
    };
    let body = serde_json::json!({ "raeson": "x" });
    let refused = problem(client.order::<Committed>(Method::POST, "/v1/arm", &body).await.unwrap_err());
    assert_eq!(refused.code, ErrorCode::BadRequest);
    assert!(refused.error.contains("`raeson`") && refused.hint.contains("`reason`"), "{refused:?}");

    let twice = format!("{NODE}{NODE}");
    let refused = client.order::<Committed>(Method::POST, "/v1/apply", &node(&twice)).await.unwrap_err();
    assert!(problem(refused).error.contains("node/n1 is defined twice"));
    assert!(daemon.store.read(|state| state.nodes.is_empty()));

    let refused = client.order::<Committed>(Method::POST, "/v1/nodes/n9/fence", &reason()).await.unwrap_err();
    assert_eq!(problem(refused).code, ErrorCode::Rejected);
    let refused =
        client.order::<Committed>(Method::POST, "/v1/nodes/N%209/fence", &reason()).await.unwrap_err();
    assert_eq!(problem(refused).code, ErrorCode::BadRequest);
    let refused = client.get::<serde_json::Value>("/v1/nodes/n9").await.unwrap_err();
    assert_eq!(problem(refused).code, ErrorCode::NotThere);
    let refused = client.get::<serde_json::Value>("/v1/events?sinse=1").await.unwrap_err();
    assert!(problem(refused).error.contains("sinse"));
    let large = ReasonRequest { reason: "x".repeat(daemon.config.api.body_bytes_max) };
    let refused = client.order::<Committed>(Method::POST, "/v1/arm", &large).await.unwrap_err();
    assert_eq!(problem(refused).code, ErrorCode::TooLarge);
    let large = serde_json::json!({ "x".repeat(1 << 20): 1 });
    for (path, code) in [("/v1/arm", ErrorCode::TooLarge), ("/v1/apply", ErrorCode::BadRequest)] {
        let refused = problem(client.order::<Committed>(Method::POST, path, &large).await.unwrap_err());
        assert!(refused.code == code && refused.error.len() < 2000, "{refused:?}");
    }
    let refused = client.get::<EventList>(&format!("/v1/events?q={}", "a+".repeat(200))).await.unwrap_err();
    assert!(problem(refused).error.contains("q is too long"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_member_joins_and_sends_what_is_the_leaders_to_the_leader() {
    let (dir, one) = one_member().await;
    let bundle = dir.path().join("m2.bundle");
    let addrs = addresses();
    let new =
        AddMemberRequest { id: MemberId(2), member_addr: addrs.member.clone(), api_addr: addrs.api.clone() };
    init::invite(&one.home, MemberId(2), addrs, &bundle, jiff::Timestamp::now()).unwrap();
    let home = Home::new(dir.path().join("m2"));
    init::join(&home, &bundle).unwrap();
    let two = Daemon::start(home).await;
    let client = one.client();
    client.order::<Committed>(Method::POST, "/v1/members", &new).await.unwrap();
    let promoted = client.order::<Committed>(Method::POST, "/v1/members/2/promote", &()).await.unwrap();
    assert!(promoted.events[0].text.contains("m2 is now a voter"), "{promoted:?}");

    // A context that knows only the follower.
    let text = std::fs::read_to_string(one.home.hactl()).unwrap();
    let only_two = text.replace(&format!("\"https://{}\",", one.config.member.api_addr), "");
    let path = one.home.dir().join("two.toml");
    std::fs::write(&path, only_two.replace(&format!("\"https://{}\", ", one.config.member.api_addr), ""))
        .unwrap();
    let by_two = Client::open(&path, PATIENCE).unwrap();
    until("member 2 sees the leader", || two.store.leader().is_some()).await;
    let members = by_two.get::<MemberList>("/v1/members").await.unwrap();
    assert_eq!((members.answered_by, members.members.len()), (MemberId(2), 2));
    assert_eq!(by_two.get::<ClusterStatus>("/v1/status").await.unwrap().answered_by, MemberId(1));
    by_two.order::<Committed>(Method::POST, "/v1/arm", &reason()).await.unwrap();
    assert!(one.store.read(|state| state.armed.armed));
    let local = by_two.get::<ClusterStatus>("/v1/status?local=true").await.unwrap();
    assert_eq!((local.answered_by, local.local), (MemberId(2), true));

    // Without the leader two members have no quorum: nothing is changed, and it is said.
    one.end().await;
    let hasty = Client::open(&path, Duration::from_secs(3)).unwrap();
    until("member 2 has noticed", || two.store.leader().is_none()).await;
    let refused = hasty.order::<Committed>(Method::POST, "/v1/disarm", &reason()).await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::NoQuorum), "{refused:?}");
    assert!(two.store.read(|state| state.armed.armed));
    assert!(hasty.get::<ClusterStatus>("/v1/status?local=true").await.unwrap().local);
    two.end().await;
    let gone = hasty.get::<ClusterStatus>("/v1/status").await.unwrap_err();
    assert!(matches!(gone, ClientError::Unreachable(_)), "{gone:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_are_followed_without_a_gap() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    client.order::<Committed>(Method::POST, "/v1/arm", &reason()).await.unwrap();
    let mut stream = client.stream("/v1/events/follow").await.unwrap();
    client.order::<Committed>(Method::POST, "/v1/disarm", &reason()).await.unwrap();
    let mut seen = String::new();
    while seen.lines().count() < 2 {
        let chunk = tokio::time::timeout(PATIENCE, stream.chunk()).await.unwrap().unwrap().unwrap();
        seen.push_str(std::str::from_utf8(&chunk).unwrap());
    }
    assert!(seen.find(" armed the cluster").unwrap() < seen.find("disarmed the cluster").unwrap(), "{seen}");
    let events = client.get::<EventList>("/v1/events?limit=1").await.unwrap().events;
    assert!(events[0].text.contains("disarmed"), "{events:?}");
    drop(stream);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_on_the_port_harms_nobody() {
    let (_dir, daemon) = one_member().await;
    let address: SocketAddr = daemon.config.member.api_addr.parse().unwrap();
    let garbage = tokio::task::spawn_blocking(move || {
        use std::io::Write;
        let mut held = vec![];
        for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 4096], b"\x16\x03\x01\xff\xff", b""] {
            let mut stream = std::net::TcpStream::connect(address).unwrap();
            stream.write_all(bytes).unwrap();
            held.push(stream);
        }
        held
    });
    let held = garbage.await.unwrap();
    let metrics = daemon.client().get::<serde_json::Value>("/healthz").await.unwrap();
    assert_eq!(metrics["leader"], 1);
    drop(held);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_gives_what_it_observed() {
    let (_dir, daemon) = one_member().await;
    daemon.observed_a_gap().await;
    let since = clock::wall().0 - 60_000;
    let api = &daemon.config.member.api_addr;
    let answer = daemon.client().stream_from(api, &format!("/v1/flight?since={since}")).await.unwrap();
    let bytes = answer.bytes().await.unwrap();
    let mut rest = &bytes[..];
    let mut read = 0;
    while let Some(record) = FlightEntry::decode(&mut rest).unwrap() {
        assert!(record.at.0 > since);
        read += 1;
    }
    assert_eq!(read, 4);
    let refused = daemon.client().stream_from(api, "/v1/flight?until=3").await.unwrap_err();
    assert_eq!(code(&refused), Some(ErrorCode::BadRequest));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_strangers_make_room_for_an_operator() {
    use tokio::io::AsyncReadExt;
    let dir = tempfile::tempdir().unwrap();
    let home = supervisor::base::config::Home::new(dir.path());
    supervisor::setup::init::init(&home, policies::MemberId(1), "test", addresses(), jiff::Timestamp::now())
        .unwrap();
    let config = std::fs::read_to_string(home.config()).unwrap();
    std::fs::write(home.config(), config + "[api]\nconnections_max = 4\nheader_time_max = \"1h\"\n").unwrap();
    let daemon = Daemon::start(home).await;
    let mut unauthenticated = vec![];
    for _ in 0..4 {
        unauthenticated.push(tokio::net::TcpStream::connect(&daemon.config.member.api_addr).await.unwrap());
    }
    daemon.client().get::<serde_json::Value>("/v1/members").await.unwrap();
    assert_eq!(unauthenticated[0].read(&mut [0]).await.unwrap(), 0);
    drop(unauthenticated);
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_shows_an_order_at_once_although_the_view_is_shared() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    // A view of this size is shared for seconds.
    let nodes = (0..50_000).map(|it| (format!("n{it}").parse().unwrap(), NodeView::default())).collect();
    daemon.view.send_replace(View { nodes, ..View::default() }.into());

    for (order, is_armed) in [("/v1/arm", true), ("/v1/disarm", false)] {
        client.order::<Committed>(Method::POST, order, &reason()).await.unwrap();
        assert_eq!(client.get::<ClusterStatus>("/v1/status").await.unwrap().armed.armed, is_armed);
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pages_have_the_problems_that_a_limited_status_leaves_out() {
    let (_dir, daemon) = one_member().await;
    let client = daemon.client();
    for number in 1..=3 {
        let text = NODE.replace("n1", &format!("n{number}")).replace(":623", &format!(":623{number}"));
        client.order::<serde_json::Value>(Method::POST, "/v1/apply", &node(&text)).await.unwrap();
    }
    let silent_bmc = NodeView { power: Some((None, policies::Millis(0))), ..NodeView::default() };
    let nodes = ["n1", "n2", "n3"].map(|it| (it.parse().unwrap(), silent_bmc.clone())).into();
    daemon.view.send_replace(View { member: MemberId(1), nodes, ..View::default() }.into());

    let whole: serde_json::Value = client.get("/v1/status").await.unwrap();
    assert_eq!(whole.get("omitted"), None);
    let limited: ClusterStatus = client.get("/v1/status?limit=1").await.unwrap();
    let omitted = limited.omitted.problems.iter().map(|it| (it.code.as_str(), it.count));
    assert_eq!(Vec::from_iter(omitted), [("device_fault", 2)]);

    let first: ProblemPage = client.get("/v1/problems?limit=2").await.unwrap();
    let rest: ProblemPage = client.get("/v1/problems?offset=2").await.unwrap();
    assert_eq!((first.next, rest.next), (Some(2), None));
    assert_eq!(serde_json::to_value([first.problems, rest.problems].concat()).unwrap(), whole["problems"]);

    for path in ["/v1/status?limit=0", "/v1/problems?offset=x"] {
        let refused = client.get::<serde_json::Value>(path).await.unwrap_err();
        assert_eq!(code(&refused), Some(ErrorCode::BadRequest), "{path}");
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_engine_hangs_says_so_in_its_metrics() {
    let (_dir, mut daemon) = one_member().await;
    let client = daemon.client();
    drop(std::mem::take(&mut daemon.view));

    let metrics = client.get_text("/metrics").await.unwrap();
    assert!(metrics.contains(r#"ha_problem{about="member/m1",code="not_acting""#), "{metrics}");
    assert!(metrics.contains("ha_raft_is_leader 1") && !metrics.contains("ha_member_up"), "{metrics}");
    daemon.end().await;
}
