//! The real `hactl --os-cloud` against a real member and a Keystone of recorded answers: what a tenant sees, what it may order, and that
//! it cannot tell what is another's from what is not there.

use crate::daemon::*;
use crate::program::{self, apply, ended, hactl};
use axum::Router;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode};
use policies::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use supervisor::base::clock;
use test_support::cloud::fake_lists::exchanges;
use tokio::net::TcpListener;

/// The body of a recorded answer of Keystone.
fn recorded(transcript: &str) -> Value {
    exchanges(transcript)[0]["answer"]["body"].clone()
}

/// A Keystone with these users, each with a project and a role. The password of all is `secret-word`.
#[derive(Clone, Default)]
struct Keystone {
    /// Tokens that are good, with what they stand for.
    tokens: Arc<Mutex<BTreeMap<String, Value>>>,
    looked_up: Arc<AtomicUsize>,
}

/// Name, project, role.
const USERS: [(&str, &str, &str); 4] = [
    ("ann", "aaaa", "member"),
    ("bob", "bbbb", "admin"),
    ("eve", "aaaa", "reader"),
    ("tom", "aaaa", "auditor"),
];

impl Keystone {
    async fn serve(self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let app = Router::new().fallback(async move |request: Request| {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            self.answer(head.method.as_str(), &head.headers, &body)
        });
        tokio::spawn(async move { axum::serve(listener, app).await });
        address
    }

    fn answer(&self, method: &str, headers: &HeaderMap, body: &[u8]) -> (StatusCode, HeaderMap, String) {
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap().to_owned());
        let mut given = HeaderMap::new();
        if method == "GET" {
            assert_eq!(
                header("x-auth-token").as_deref(),
                Some("token-of-members"),
                "only members look tokens up"
            );
            self.looked_up.fetch_add(1, Ordering::Relaxed);
            let shown = header("x-subject-token").unwrap();
            return match self.tokens.lock().unwrap().get(&shown) {
                Some(subject) => (StatusCode::OK, given, subject.to_string()),
                None => (StatusCode::NOT_FOUND, given, recorded("subject_absent").to_string()),
            };
        }
        let asked: Value = serde_json::from_slice(body).unwrap();
        let identity = &asked["auth"]["identity"];
        if identity["methods"][0] == "application_credential" {
            given.insert("x-subject-token", "token-of-members".parse().unwrap());
            return (StatusCode::CREATED, given, recorded("enter").to_string());
        }
        let user = &identity["password"]["user"];
        let known =
            USERS.iter().find(|(name, ..)| user["name"] == *name && user["password"] == "secret-word");
        let Some((name, ..)) = known else {
            return (StatusCode::UNAUTHORIZED, given, recorded("enter_wrong_password").to_string());
        };
        let token = self.grant(name);
        given.insert("x-subject-token", token.parse().unwrap());
        (StatusCode::CREATED, given, recorded("enter").to_string())
    }

    /// A token of this user. It is always the same.
    fn grant(&self, name: &str) -> String {
        let (_, project, role) = USERS.iter().find(|user| user.0 == name).unwrap();
        let mut subject = recorded("subject");
        let token = &mut subject["token"];
        token["user"]["name"] = json!(name);
        token["project"]["id"] = json!(project);
        token["roles"] = json!([{ "id": "1", "name": role }]);
        token["expires_at"] = json!("2999-01-01T00:00:00.000000Z");
        let token = format!("secret-token-of-{name}");
        self.tokens.lock().unwrap().insert(token.clone(), subject);
        token
    }
}

fn provider(name: &str, keystone: SocketAddr) -> String {
    format!(
        "[[provider]]\nname = \"{name}\"\nkind = \"openstack\"\nkeystone = \"http://{keystone}/v3\"\nsecret = \"c-secret\"\n\
         user = {{ by = \"application-credential\", id = \"x\" }}\n"
    )
}

fn instance(name: &str, node: &str, tenant: &str) -> String {
    format!(
        "[[node]]\nname = \"{node}\"\nprobe = {{ tcp = \"127.0.0.1:22\" }}\n[[node.fencing]]\ndriver = \"ipmi\"\n\
         address = \"127.0.0.1:{}\"\nuser = \"ha\"\npassword = \"p-secret\"\n\
         [[instance]]\nname = \"{name}\"\nnode = \"{node}\"\ntenant = \"{tenant}\"\npolicy = \"quick\"\n",
        node.trim_start_matches('n')
    )
}

/// `web-a` is ann's and eve's, `web-b` bob's; clouds.yaml has an entry for each user.
async fn cluster() -> (tempfile::TempDir, Daemon, Keystone, SocketAddr) {
    let (dir, daemon) = one_member().await;
    let keystone = Keystone::default();
    let address = keystone.clone().serve().await;
    let documents =
        [provider("cloud", address), instance("web-a", "n1", "aaaa"), instance("web-b", "n2", "bbbb")];
    assert_eq!(apply(&daemon, &documents.concat()).0, 0);
    let entry = |(name, _, _): &(&str, &str, &str)| {
        format!(
            "  {name}:\n    auth: {{ auth_url: 'http://{address}/v3', username: {name}, password: secret-word, project_name: p }}\n"
        )
    };
    let users: String = USERS.iter().map(entry).collect();
    let wrong = format!(
        "  wrong:\n    auth: {{ auth_url: 'http://{address}/v3', username: ann, password: secret-guess, project_name: p }}\n"
    );
    let given = |name: &str, token: &str| {
        format!(
            "  {name}:\n    auth_type: token\n    auth: {{ auth_url: 'http://{address}', token: {token} }}\n"
        )
    };
    let given = [given("revoked", "secret-token-of-nobody"), given("later", "secret-token-of-ann")].concat();
    std::fs::write(daemon.home.dir().join("clouds.yaml"), format!("clouds:\n{users}{wrong}{given}")).unwrap();
    (dir, daemon, keystone, address)
}

/// Exit code, standard output, standard error, of `hactl --os-cloud USER`. Nothing secret is ever shown.
fn run(daemon: &Daemon, user: &str, args: &[&str]) -> (i32, String, String) {
    let mut command = hactl(daemon, &[&["--os-cloud", user][..], args].concat());
    command.env("OS_CLIENT_CONFIG_FILE", daemon.home.dir().join("clouds.yaml"));
    let (code, stdout, stderr) = ended(&mut command);
    assert!(!stdout.contains("secret-") && !stderr.contains("secret-"), "{args:?}: {stdout}{stderr}");
    (code, stdout, stderr)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_sees_its_own_and_what_is_another_s_is_not_there() {
    let (_dir, daemon, keystone, _) = cluster().await;
    for (user, own, other) in
        [("ann", "web-a", "web-b"), ("eve", "web-a", "web-b"), ("bob", "web-b", "web-a")]
    {
        let (code, stdout, stderr) = run(&daemon, user, &["instance", "list", "-o", "json"]);
        assert!(code == 0 && stdout.contains(own) && !stdout.contains(other), "{user}: {stdout}{stderr}");
        for args in [&["instance", "show"][..], &["explain"], &["policy", "effective"]] {
            let of = |name: &str| run(&daemon, user, &[args, &[name]].concat());
            assert_eq!(of(own).0, 0, "{user} {args:?}");
            let (code, stdout, stderr) = of(other);
            assert!(code == 1 && stdout.is_empty(), "{user} {args:?}: {stdout}{stderr}");
            assert_eq!(stderr.replace(other, "X"), of("web-x").2.replace("web-x", "X"), "{user} {args:?}");
        }
        let (code, stdout, _) = run(&daemon, user, &["events", "-o", "json"]);
        assert!(code == 0 && stdout.contains(own) && !stdout.contains(other), "{user}: {stdout}");
    }
    assert_eq!(keystone.looked_up.load(Ordering::Relaxed), 3, "what Keystone said is believed for a while");
    let effective = run(&daemon, "ann", &["policy", "effective", "web-a", "-o", "json"]).1;
    let effective: Value = serde_json::from_str(&effective).unwrap();
    assert_eq!(
        (&effective["name"], &effective["instances"]),
        (&json!("quick"), &json!(1)),
        "only its own are counted"
    );

    // Everything else is closed, whatever the role.
    for args in [
        &["node", "list"][..],
        &["node", "show", "n2"],
        &["status"],
        &["spare", "list"],
        &["policy", "list"],
        &["member", "list"],
        &["coverage"],
        &["debug", "bundle"],
        &["arm", "--reason", "x"],
        &["fence", "n2", "--reason", "x", "--yes", "n2"],
        &["instance", "delete", "web-b", "--reason", "x", "--yes", "web-b"],
    ] {
        let (code, stdout, stderr) = run(&daemon, "bob", args);
        assert!(code == 6 && stdout.is_empty(), "{args:?}: {code} {stdout}{stderr}");
        assert!(
            stderr.contains(": bob may not do this") && stderr.contains("`instance evacuate`"),
            "{stderr}"
        );
    }
    assert!(daemon.store.read(|state| !state.armed.armed && state.instances.len() == 2));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_moves_its_own_instance_in_its_own_name() {
    let (_dir, daemon, _, _) = cluster().await;
    let reason = ["--reason", "fan failing"];
    let evacuate = |user: &str, name: &str| {
        run(&daemon, user, &[&["instance", "evacuate", name, "--yes", name][..], &reason].concat())
    };
    let ordered = |name: &str| {
        daemon.store.read(|state| state.instances[&name.parse::<InstanceId>().unwrap()].evacuate.clone())
    };
    let (code, _, stderr) = evacuate("eve", "web-a");
    assert!(
        code == 6 && stderr.contains(": eve has the role reader") && stderr.contains("role member"),
        "{stderr}"
    );
    for name in ["web-b", "web-x"] {
        let (code, _, stderr) = evacuate("ann", name);
        assert!(code == 1 && stderr.contains(&format!("there is no instance {name}")), "{stderr}");
    }
    for args in [["failover", "approve", "web-b"], ["failover", "cancel", "f77"]] {
        let (code, _, stderr) = run(&daemon, "ann", &[&args[..], &reason].concat());
        assert!(code == 1 && stderr.contains("there is no "), "{stderr}");
    }
    assert_eq!((ordered("web-a"), ordered("web-b")), (None, None));
    let (code, stdout, stderr) = evacuate("ann", "web-a");
    assert!(
        code == 0
            && stdout.contains("ann requested evacuation of web-a from n1: fan failing")
            && !stdout.contains("tenant/"),
        "{stdout}{stderr}"
    );
    assert_eq!(ordered("web-a").unwrap().order.by.to_string(), "tenant/aaaa/ann");
    let events = |user: &str| run(&daemon, user, &["events"]).1;
    assert!(events("eve").contains("fan failing") && !events("bob").contains("fan failing"));
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_is_not_known_is_told_what_to_do() {
    let (_dir, daemon, keystone, address) = cluster().await;
    let list = ["instance", "list", "--timeout", "1s"];
    let refused = |user: &str, code: i32, words: &str| {
        let (found, stdout, stderr) = run(&daemon, user, &list);
        assert!(
            found == code && stdout.is_empty() && stderr.contains(words),
            "{user}: {found} {stdout}{stderr}"
        );
    };
    refused("wrong", 6, "cannot log in to OpenStack");
    refused("revoked", 6, "your Keystone token is invalid or has expired");
    refused("tom", 6, "need the role reader, member or admin in project aaaa");
    refused("anna", 2, "did you mean `ann`?");
    keystone.grant("ann");
    assert_eq!(run(&daemon, "later", &list).0, 0);

    // Two clouds: it must be said which one knows the token.
    assert_eq!(apply(&daemon, &provider("other", address)).0, 0);
    refused("ann", 2, "--os-provider NAME");
    assert_eq!(run(&daemon, "ann", &[&list[..], &["--os-provider", "cloud"]].concat()).0, 0);
    let (code, _, stderr) = run(&daemon, "ann", &[&list[..], &["--os-provider", "nobody"]].concat());
    assert!(code == 2 && stderr.contains("there is no cloud of that name"), "{stderr}");

    // Keystone is away. Its own people are let in.
    let gone: SocketAddr = "127.0.0.1:1".parse().unwrap();
    assert_eq!(apply(&daemon, &provider("other", gone)).0, 0);
    let patient = ["instance", "list", "--timeout", "3s", "--os-provider", "other"];
    let (code, _, stderr) = run(&daemon, "later", &patient);
    assert!(
        code == 4 && stderr.contains("cannot validate your token with the Keystone of other"),
        "{code} {stderr}"
    );
    assert_eq!(program::run(&daemon, &["instance", "list"]).0, 0);
    assert_eq!(program::run(&daemon, &["instance", "list", "--os-provider", "cloud"]).0, 2);
    let proposal =
        Proposal { at: clock::wall(), by: "m1".into(), command: Command::Note { text: "x".into() } };
    daemon.store.propose(proposal).await.unwrap().1.unwrap();
    daemon.end().await;
}
