//! What a node is told when it starts: by the service, and by our own look at it.

use crate::daemon::*;
use ha_api::types::ApplyRequest;
use policies::{
    Action, Boot, BootRole, Check, Confirmation, Documents, Effect, Epoch, Finding, LogIndex, MemberId,
    Outcome, PlanId, ProviderKind, Refusal,
};
use provisioning::{Backend, ClusterContext, DesiredState, Provider, carry_out, check};
use reqwest::Method;
use supervisor::base::config::Home;
use supervisor::setup::init;
use tokio::time::Instant;

/// What describes two nodes and an instance; its image is one more `[provider.images.NAME]`.
pub(crate) fn documents(urls: &str, image: &str) -> Documents {
    let node = |name: &str, last: u8| {
        format!(
            "[[node]]\nname = \"{name}\"\nboot_macs = [\"52:54:00:00:00:0{last}\"]\ninitiator = \"iqn.{name}\"\n\
             [[node.fencing]]\ndriver = \"ipmi\"\naddress = \"127.0.0.{last}:623\"\nuser = \"ha\"\npassword = \"calvin\"\n"
        )
    };
    let text = format!(
        "[[provider]]\nname = \"pxe\"\nkind = \"boot\"\nurls = [{urls}]\n{image}\n{}{}\
         [[instance]]\nname = \"web\"\nnode = \"n1\"\nboot = {{ provider = \"pxe\", image = \"own\" }}\n",
        node("n1", 1),
        node("s1", 2),
    );
    toml::from_str(&text).unwrap()
}

const LINUX: &str = "[provider.images.own.linux]\nkernel = \"http://h/vmlinuz\"\nargs = \"ha.epoch={epoch} root={instance}\"\n";

pub(crate) async fn apply(daemon: &Daemon, documents: Documents) {
    let applying = ApplyRequest { documents };
    daemon.client().order::<serde_json::Value>(Method::POST, "/v1/apply", &applying).await.unwrap();
}

async fn ask(daemon: &Daemon, path: &str) -> (u16, String) {
    let http = test_support::plain_client(PATIENCE);
    let answer = http.get(format!("http://{}{path}", daemon.boot)).send().await.unwrap();
    (answer.status().as_u16(), answer.text().await.unwrap())
}

async fn role(daemon: &Daemon, path: &str) -> BootRole {
    let (status, body) = ask(daemon, path).await;
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_told_what_the_committed_state_says_of_it() {
    let (_dir, daemon) = one_member().await;
    let own = format!("\"http://{}\"", daemon.boot);
    apply(&daemon, documents(&own, LINUX)).await;
    let (status, script) = ask(&daemon, "/boot/mac/52-54-00-00-00-01/ipxe").await;
    let expected = "#!ipxe\necho boots web in epoch 1 from own\nset initiator-iqn iqn.n1\nimgfree\n\
                    kernel http://h/vmlinuz ha.epoch=1 root=web\nboot\n";
    assert_eq!((status, script.as_str()), (200, expected));
    let (status, start) = ask(&daemon, "/boot/start/pxe").await;
    assert_eq!(status, 200);
    assert!(
        start.contains(&format!("chain --autofree --timeout 2000 http://{}/boot/mac/", daemon.boot)),
        "{start}"
    );
    assert!(matches!(role(&daemon, "/boot/mac/52:54:00:00:00:01?epoch=1").await, BootRole::Boots(_)));
    for (path, word) in [
        ("/boot/mac/52:54:00:00:00:01?epoch=7", "web is in epoch 1, no longer in 7"),
        ("/boot/mac/52:54:00:00:00:02", "s1 is spare"),
        ("/boot/node/s1", "s1 is spare"),
    ] {
        let role = role(&daemon, path).await;
        assert!(matches!(&role, BootRole::Halts { why } if why == word), "{path}: {role}");
    }
    for path in ["/boot/mac/52:54:00:00:00:09", "/boot/node/n9"] {
        assert!(matches!(role(&daemon, path).await, BootRole::Waits { .. }), "{path}");
    }
    for (path, expected) in [
        ("/boot/mac/52:54/ipxe", 400),
        ("/boot/mac/52:54:00:00:00:01?epoch=x", 400),
        ("/boot/start/other", 404),
        ("/v1/status", 404),
    ] {
        assert_eq!(ask(&daemon, path).await.0, expected, "{path}");
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_does_not_lead_says_so_and_gives_the_first_script_only() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::new(dir.path().join("m1"));
    init::init(&home, MemberId(1), "test", addresses(), jiff::Timestamp::now()).unwrap();
    std::fs::remove_file(home.bootstrap_marker()).unwrap();
    let daemon = Daemon::start(home).await;
    for path in ["/boot", "/boot/node/n1", "/boot/mac/52:54:00:00:00:01/ipxe"] {
        assert_eq!(ask(&daemon, path).await.0, 503, "{path}");
    }
    daemon.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_knows_its_role_is_told_when_it_changes() {
    let (_dir, daemon) = one_member().await;
    let own = format!("\"http://{}\"", daemon.boot);
    apply(&daemon, documents(&own, LINUX)).await;
    let http = test_support::plain_client(PATIENCE);
    let ask = |mark: &str, wait: &str| {
        let question = http.get(format!("http://{}/boot/node/n1", daemon.boot));
        question.header("If-None-Match", mark).header("Prefer", wait).send()
    };
    let answer = ask("\"another\"", "wait=2").await.unwrap();
    assert_eq!(answer.status(), 200, "it knows something else");
    let mark = answer.headers()["etag"].to_str().unwrap().to_owned();
    assert_eq!(ask(&mark, "respond-async").await.unwrap().status(), 304, "it does not want to wait");
    let waiting = tokio::spawn(ask(&mark, "wait=2"));
    apply(&daemon, documents(&own, &LINUX.replace("vmlinuz", "vmlinux"))).await;
    let answer = waiting.await.unwrap().unwrap();
    // Whether it was asked before the change or after.
    assert_eq!(answer.status(), 200);
    assert!(answer.text().await.unwrap().contains("vmlinux"));
    daemon.end().await;
}

fn set_boot(epoch: u64) -> Effect {
    let action = Action::SetBoot {
        node: "n1".parse().unwrap(),
        provider: "pxe".parse().unwrap(),
        instance: "web".parse().unwrap(),
        image: "own".to_owned(),
        epoch: Epoch(epoch),
    };
    Effect { token: LogIndex(7), plan: Some(PlanId(1)), action }
}

fn backend(urls: &[String]) -> Backend {
    let urls = urls.iter().map(|url| url.parse().unwrap()).collect();
    let images = toml::from_str::<Documents>(&format!(
        "[[provider]]\nname = \"pxe\"\nkind = \"boot\"\nurls = []\n{LINUX}"
    ));
    let Some(ProviderKind::Boot { images, .. }) =
        images.unwrap().providers.pop().map(|provider| provider.kind)
    else {
        panic!("no boot provider")
    };
    Backend::new(
        &ProviderKind::Boot { urls, images },
        &|_| Ok(Vec::new().into()),
        ClusterContext::placeholder(),
    )
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_own_look_sees_what_the_node_will_be_told() {
    let (_dir, daemon) = one_member().await;
    let own = format!("http://{}", daemon.boot);
    apply(&daemon, documents(&format!("{own:?}"), LINUX)).await;
    let nobody = "http://127.0.0.1:1".to_owned();
    let soon = || Instant::now() + PATIENCE;
    let run = async |urls: &[String], epoch| {
        carry_out(&backend(urls), &set_boot(epoch), None, &test_support::AlwaysPermit, soon()).await
    };

    let both = [nobody.clone(), own.clone()];
    let done = run(&both, 1).await;
    let read_back = "boots web in epoch 1 from own".to_owned();
    assert_eq!(
        done,
        Outcome::Done(Confirmation::ReadBack(read_back)),
        "a member that is away is passed over"
    );
    let refused = run(&both, 2).await;
    assert!(matches!(&refused, Outcome::Refused(Refusal::DeviceRefused(_))), "{refused:?}");
    let refused = run(std::slice::from_ref(&nobody), 1).await;
    assert!(
        matches!(&refused, Outcome::Refused(Refusal::Unreachable(why)) if why.contains("127.0.0.1:1")),
        "{refused:?}"
    );

    let find = async |urls: &[String], image: &str| {
        let boot = Boot { provider: "pxe".parse().unwrap(), image: image.to_owned() };
        check(&backend(urls), &Check::Boot(boot), soon()).await
    };
    assert_eq!(find(&both, "own").await, Finding::Fine);
    assert!(matches!(find(&both, "other").await, Finding::Absent(why) if why.contains("other")));
    assert!(matches!(find(std::slice::from_ref(&nobody), "own").await, Finding::Inconclusive(_)));

    let volume = DesiredState::Volume(provisioning::DesiredVolume::Revoked {
        volume: "v".parse().unwrap(),
        holder: "i".to_owned(),
    });
    assert!(backend(&both).look(&volume, soon()).await.is_err(), "it keeps no volumes");
    daemon.end().await;
}
