//! An owner reads every route, and gives every order. No answer may hold a device's address, or the words of a device or a holder.
//!
//! Each such address and text has a marker. The test takes the routes from the API's description, so it covers a new one too.

use crate::daemon::{Daemon, PATIENCE, one_member};
use ha_api::security::client_tls;
use ha_api::types::EventList;
use policies::*;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use supervisor::base::clock;
use supervisor::security::auth::Role;
use supervisor::security::seal::Seal;
use tokio::net::TcpListener;

const MARKER: &str = "s3cret";

fn marked(what: &str) -> String {
    format!("{MARKER}-{what}")
}

fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

struct Site {
    daemon: Daemon,
    http: reqwest::Client,
    /// The address of the storage, which is a marker too.
    storage: String,
}

impl Site {
    async fn commit(&self, command: Command) -> LogIndex {
        let proposal = Proposal { at: clock::wall(), by: "admin".into(), command };
        let (index, applied) = self.daemon.store.propose(proposal.clone()).await.unwrap();
        applied.unwrap_or_else(|why| panic!("{proposal:?}: {why}"));
        index
    }

    async fn lead(&self, step: Step) -> LogIndex {
        let leader = self.daemon.store.read(|state| state.leadership.unwrap().epoch);
        self.commit(Command::Lead { leader, step }).await
    }

    async fn report(&self, node: &str, status: Value) -> LogIndex {
        let seen = self.daemon.store.read(|state| state.applied);
        self.lead(Step::Holder { node: name(node), seen, status: from_json(status), sender: None }).await
    }

    /// Returns the status, the headers and the body. Of a stream, that is its events up to the first keep-alive.
    async fn ask(&self, token: &str, method: Method, path: &str) -> String {
        let url = format!("https://{}{path}", self.daemon.config.member.api_addr);
        let mut request = self.http.request(method.clone(), url).bearer_auth(token);
        if method == Method::GET {
            request = request.header("accept", "text/event-stream");
        } else if path.ends_with("/restore") {
            request = request.json(&json!({"reason": "test", "backup": "b1"}));
        } else if path.ends_with("/console") {
            request = request.json(&json!({"text": "x"}));
        } else {
            request = request.json(&json!({"reason": "test"}));
        }

        let mut response = request.send().await.unwrap();
        let mut answer = format!("{} {:?}\n", response.status().as_u16(), response.headers());
        while !answer.contains("event: alive")
            && let Some(chunk) = response.chunk().await.unwrap()
        {
            answer.push_str(&String::from_utf8_lossy(&chunk));
        }
        answer
    }

    async fn add_user(&self, user: Value) -> String {
        let added: Value = self.daemon.client().order(Method::POST, "/v1/users", &user).await.unwrap();
        added["token"].as_str().unwrap().to_owned()
    }

    /// The path of every route with this method, for every object.
    async fn paths(&self, method: &Method, plan: PlanId) -> Vec<String> {
        let EventList { events } = self.daemon.client().get("/v1/events?limit=1000").await.unwrap();
        let names = ["web", "orders", "n1", "n2", "n3", "n4"].map(str::to_owned);
        let targets = Vec::from_iter(names.iter().cloned().chain([plan.to_string()]));
        let values = [
            ("{name}", names.to_vec()),
            ("{target}", targets),
            ("{id}", vec![plan.to_string()]),
            ("{kind}", vec!["evacuate".to_owned()]),
            ("{index}", events.iter().map(|it| it.index.0.to_string()).collect()),
        ];

        let description = json!(supervisor::api::description());
        let routes = description["paths"].as_object().unwrap().iter();
        let routes = routes.filter(|(_, methods)| methods.get(method.as_str().to_lowercase()).is_some());
        let mut paths = Vec::from_iter(routes.map(|(path, _)| path.clone()));
        for (parameter, values) in values {
            let fill = |path: &String| Vec::from_iter(values.iter().map(|it| path.replace(parameter, it)));
            paths = paths.iter().flat_map(fill).collect();
            paths.dedup();
        }
        paths
    }

    /// Asks every route with this method, checks that no answer has a marker, and returns all answers.
    async fn ask_all(&self, token: &str, method: Method, plan: PlanId) -> String {
        let mut all = String::new();
        for path in self.paths(&method, plan).await {
            let answer = self.ask(token, method.clone(), &path).await;
            assert!(!answer.contains(MARKER) && !answer.contains(&self.storage), "{method} {path}: {answer}");
            all.push_str(&answer);
        }
        all
    }
}

/// `web` runs on n1, and the service `orders` on n3. Both belong to shop.
fn inventory(storage: &str) -> Documents {
    let node = |number| {
        format!(
            r#"[[node]]
            name = "n{number}"
            initiator = "iqn.2026-01.test:n{number}"
            ports = [{{ provider = "switch", port = "p{number}" }}]
            fencing = [{{ driver = "ipmi", address = "{MARKER}-bmc{number}.test:623", user = "{MARKER}", password = "p", console = true }}]
            "#
        )
    };
    let rest = format!(
        r#"[[provider]]
        name = "array"
        kind = "iscsi"
        url = "http://{storage}"
        token = "t"
        [[provider]]
        name = "switch"
        kind = "rack"
        url = "http://{storage}/{MARKER}-switch"
        token = "t"
        [[provider]]
        name = "nas"
        kind = "shared"
        volumes.orders = {{ url = "iscsi://{MARKER}-nas.test/iqn.2026-01.test.nas:orders/0" }}
        [[instance]]
        name = "web"
        node = "n1"
        tenant = "shop"
        policy = "quick"
        volumes = [{{ provider = "array", volume = "web" }}]
        networks = [{{ vlan = 100 }}]
        [[instance]]
        name = "orders"
        node = "n3"
        tenant = "shop"
        policy = "quick"
        volumes = [{{ provider = "nas", volume = "orders" }}]
        mounts = [{{ volume = "orders", path = "/srv/orders" }}]
        units = ["orders.service"]
        "#
    );
    toml::from_str(&(String::from_iter((1..=4).map(node)) + &rest)).unwrap()
}

async fn site(daemon: Daemon) -> Site {
    // A storage that answers every request with an error.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let storage = listener.local_addr().unwrap().to_string();
    let error = async || (axum::http::StatusCode::INTERNAL_SERVER_ERROR, marked("storage"));
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(error)).into_future());

    let tls = client_tls::token_client(&daemon.home.ca_cert()).unwrap();
    let http = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().timeout(PATIENCE);
    let site = Site { daemon, http: http.build().unwrap(), storage };

    let mut documents = inventory(&site.storage);
    let seal = Seal::load(&site.daemon.home.seal_key(), &site.daemon.config.cluster.id).unwrap();
    documents.providers.iter_mut().for_each(|it| seal.seal_provider(it, None, Role::Admin).unwrap());
    let mut policy =
        site.daemon.store.read(|state| state.policies[&name::<PolicyId>("quick")].policy.clone());
    policy.backups.kept = 3;

    site.commit(Command::TookOver { member: MemberId(1), boot: BootId(1) }).await;
    site.lead(Step::Raise { level: Level::NEWEST }).await;
    let (policy, reason) = (Box::new(policy), "test".to_owned());
    site.commit(Command::SetPolicy { name: name("quick"), policy, check: None, reason }).await;
    site.commit(Command::ApplyInventory(Box::new(documents))).await;
    site.commit(Command::Arm { reason: "test".to_owned() }).await;
    for node in ["n1", "n2", "n3", "n4"] {
        site.lead(Step::Judge { node: name(node), verdict: Verdict::Healthy, evidence: Evidence::default() })
            .await;
    }
    site
}

/// The owner's backup of `web` and its NMI fail.
async fn fail_orders(site: &Site, owner: &str) {
    let refused = |what| Outcome::Refused(Refusal::DeviceRefused(marked(what)));

    assert!(site.ask(owner, Method::POST, "/v1/instances/web/backup").await.starts_with("200"));
    let web: InstanceId = name("web");
    let action = site.daemon.store.read(|state| state.instances[&web].backups[0].actions[0].clone());
    let token = site.lead(Step::Operate { owner: OperationOwner::Backup(web), action }).await;
    site.lead(Step::Resolve { token, outcome: refused("backup") }).await;

    assert!(site.ask(owner, Method::POST, "/v1/instances/web/nmi").await.starts_with("200"));
    let token = site.daemon.store.read(|state| state.applied);
    site.lead(Step::Resolve { token, outcome: refused("nmi") }).await;
}

/// The owner evacuates `web`. The steps end in every way that has a text, and the failover is stuck.
async fn fail_over(site: &Site, owner: &str) -> PlanId {
    assert!(site.ask(owner, Method::POST, "/v1/instances/web/evacuate").await.starts_with("200"));
    let order = site.daemon.store.read(|state| state.applied);
    let decision = from_json(json!({
        "instance": "web", "from": "n1", "spare": "n2", "cause": "ordered", "evidence": Evidence::default(),
        "policy": ["quick", 0], "gates": [{"name": "service", "found": marked("gate")}],
        "runners_up": [["n4", marked("runner-up")]], "order": order,
    }));
    let plan = PlanId(site.lead(Step::Begin(decision)).await.0);

    let (node, waited) = (name::<NodeId>("n1"), Millis(1));
    let failures = [
        Outcome::Refused(Refusal::WrongIdentity { expected: marked("expected"), found: marked("found") }),
        Outcome::Refused(Refusal::NotAdmitted(marked("login"))),
        Outcome::Refused(Refusal::HeldByOther(marked("other"))),
        Outcome::Refused(Refusal::NotConfigured(marked("setting"))),
        Outcome::Unknown(UnknownReason::NotSeen { waited, last: marked("status") }),
        Outcome::Unknown(UnknownReason::Failed { waited, last: marked("failure") }),
        Outcome::Done(Confirmation::ReadBack(marked("no-proof"))),
        Outcome::Refused(Refusal::Unreachable(marked("unreachable"))),
    ];
    let revoke = Action::Revoke { node: node.clone(), provider: name("array"), volume: name("web") };
    let close = Action::ClosePort { node: node.clone(), provider: name("switch"), port: "p1".to_owned() };
    let power_offs = failures.map(|outcome| (Action::PowerOff { node: node.clone(), level: 0 }, outcome));
    let isolation = [
        (revoke, Outcome::Done(Confirmation::ReadBack(marked("read-back")))),
        (close, Outcome::Done(Confirmation::Asked(marked("asked")))),
    ];

    for (action, outcome) in power_offs.into_iter().chain(isolation) {
        let token = site.lead(Step::Intend { plan, action }).await;
        site.lead(Step::Resolve { token, outcome }).await;
    }
    site.lead(Step::MarkStuck { plan, why: Some(marked("stuck")) }).await;
    plan
}

/// The owner's restart of `orders` fails. Then its volume fails on n3, and on the spare n4 too.
async fn fail_service(site: &Site, owner: &str) {
    let (epoch, inspected) =
        site.daemon.store.read(|state| (state.instances[&name::<InstanceId>("orders")].epoch, state.applied));
    let mut status = json!({"inspected": inspected, "holding": {
        "instance": "orders", "epoch": epoch, "volumes": [{"provider": "nas", "volume": "orders"}], "addresses": [],
        "reached": "check_passed", "state": {"state": "running"}, "warnings": [marked("warning")],
        "owners": {"users": {marked("user"): 101}},
    }});
    site.report("n3", status.clone()).await;

    assert!(site.ask(owner, Method::POST, "/v1/instances/orders/restart").await.starts_with("200"));
    status["holding"]["restarted"] = json!(site.daemon.store.read(|state| state.applied));
    status["holding"]["state"] = json!({"state": "failed", "why": marked("unit")});
    status["holding"]["parts"] = json!([{"part": {"kind": "unit", "unit": "orders.service"}, "condition": "failed", "why": marked("part")}]);
    site.report("n3", status.clone()).await;
    let shown = site.ask(owner, Method::GET, "/v1/instances/orders").await;
    assert!(shown.contains("orders.service has failed") && !shown.contains(MARKER), "{shown}");

    let dependency = json!({"kind": "portal", "volume": "orders"});
    status["holding"]["faults"] = json!([{"dependency": dependency, "symptom": "silence", "is_confirmed": true, "why": marked("portal")}]);
    let token = site.report("n3", status.clone()).await;

    let mut of_spare = json!({"inspected": inspected, "prepared": {"orders": {"lacks": [marked("lack")]}}});
    site.report("n4", of_spare.clone()).await;
    site.lead(Step::TestDependencies {
        instance: None,
        node: name("n3"),
        token,
        spares: [name("n4")].into(),
        is_late: false,
    })
    .await;
    of_spare["tested"] = json!([{"token": token, "instance": "orders", "dependency": dependency, "result": {"fails": marked("test")}}]);
    of_spare["strays"] =
        json!({"orders": {"units": [marked("stray.service")], "findings": [marked("finding")]}});
    site.report("n4", of_spare).await;

    status["stale"] = json!(marked("stale"));
    site.report("n3", status).await;
}

/// The leader's view, with every reason that quotes a device or a holder.
fn view(plan: PlanId) -> View {
    let (node, dependency) = (|| name::<NodeId>("n1"), || Dependency::Volume { volume: name("orders") });
    let check = Check::Volume(Volume { provider: name("array"), volume: name("web") });
    let findings = [Finding::Absent, Finding::Faulty, Finding::Unprovable, Finding::Inconclusive];
    let findings = findings.map(|finding| finding(marked("check")));
    let text = || marked("reason");

    let waiting = vec![
        Waiting::PowerProofMissing { node: node(), last: Some(text()), isolation_alone: After::Never },
        Waiting::Retrying { step: "power off n1".to_owned(), last: text() },
        Waiting::NotReady { lacks: findings.iter().map(|it| (check.clone(), it.clone())).collect() },
        Waiting::CannotFinish {
            why: Box::new(Waiting::NoFittingSpare { missing: [(name("n4"), text())].into() }),
        },
        Waiting::Unclean { why: text() },
        Waiting::WouldPowerOff { node: node(), why: text() },
        Waiting::VolumeInUse { node: node(), users: vec![text()] },
        Waiting::ServiceStopping { node: node(), max: Millis(1), trouble: Some(text()) },
        Waiting::ServiceStarting { node: node(), reached: None, trouble: Some(text()) },
        Waiting::HeldElsewhere { node: node(), what: text() },
        Waiting::Strays { node: node(), what: text() },
        Waiting::PartMissing { node: node(), what: "volume orders".to_owned(), why: Some(text()) },
        Waiting::UnknownFault { node: node(), dependency: dependency(), why: text() },
        Waiting::SharedFault {
            node: node(),
            dependency: dependency(),
            spare: Some(name("n4")),
            replica_wait: None,
        },
    ];
    let result =
        |finding| CheckResult { check: Arc::new(check.clone()), finding, age: Millis(1), lasting: Millis(1) };
    let of_node = NodeView { waiting: waiting.clone(), ..NodeView::default() };

    View {
        member: MemberId(1),
        at: clock::wall(),
        nodes: [(name("n1"), of_node.clone()), (name("n3"), of_node)].into(),
        instances: [(name("web"), waiting.clone()), (name("orders"), waiting.clone())].into(),
        plans: [(plan, waiting)].into(),
        checks: findings.map(result).into(),
        ..View::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_learns_what_happened_but_no_address_and_no_words_of_a_device_or_a_holder() {
    let (_dir, daemon) = one_member().await;
    let site = site(daemon).await;
    let owner = site.add_user(json!({"name": "ann", "role": "operator", "project": "shop"})).await;
    let operator = site.add_user(json!({"name": "bob", "role": "operator"})).await;

    fail_orders(&site, &owner).await;
    let plan = fail_over(&site, &owner).await;
    fail_service(&site, &owner).await;
    site.daemon.view.send_replace(Arc::new(view(plan)));

    let read = site.ask_all(&owner, Method::GET, plan).await;
    for expected in [
        r#"{"refused":{"unreachable":"the device does not answer"}}"#,
        "power off n1 (level 1) failed: unreachable: the device does not answer",
        "has lost the storage of volume orders (no answer)",
        "the restart of orders has ended: the service has failed",
        "fails on n1 and on a spare, so a move would not help",
        "next: repair the storage",
        "not connected",
    ] {
        assert!(read.contains(expected), "{expected}");
    }

    let search = format!("/v1/events?q={MARKER}");
    assert!(site.ask(&owner, Method::GET, &search).await.ends_with(r#"{"events":[]}"#));
    let refusal = site.ask(&owner, Method::POST, "/v1/instances/orders/start").await;
    assert!(refusal.contains("it is not stopped"), "{refusal}");

    // An operator gets the markers from the same routes.
    for (method, path, marker) in [
        (Method::GET, search.as_str(), marked("unreachable")),
        (Method::GET, "/v1/events/follow", marked("stray")),
        (Method::GET, &format!("/v1/failovers/{plan}"), marked("read-back")),
        (Method::GET, "/v1/instances/web", marked("backup")),
        (Method::GET, "/v1/instances/web/power", marked("nmi")),
        (Method::GET, "/v1/instances/web/console", marked("bmc1")),
        (Method::GET, "/v1/explain/orders", marked("portal")),
        (Method::POST, "/v1/instances/web/console", marked("bmc1")),
        (Method::POST, "/v1/instances/orders/restart", marked("stale")),
        (Method::POST, "/v1/instances/web/restore", marked("storage")),
    ] {
        let answer = site.ask(&operator, method, path).await;
        assert!(answer.contains(&marker), "{path}: {answer}");
    }

    // First, because the other orders would make it fail for another reason.
    let refusal = site.ask(&owner, Method::POST, "/v1/instances/orders/restart").await;
    assert!(refusal.starts_with("409") && !refusal.contains(MARKER), "{refusal}");
    for method in [Method::POST, Method::PUT, Method::DELETE, Method::GET] {
        site.ask_all(&owner, method, plan).await;
    }
    site.daemon.end().await;
}
