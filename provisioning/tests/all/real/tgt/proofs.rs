//! What the storage host says while the old node can still write.

use super::*;
use provisioning::{Initiators, check_against, check_batch};
use std::os::unix::fs::symlink;
use vocabulary::Confirmation;

impl Host {
    /// Exports a path through somebody else's target.
    pub(super) fn export(&self, path: &str) {
        let path = self.path(path).display().to_string();
        self.tgtadm(&["--mode", "logicalunit", "--op", "new", "--tid", "1", "--lun", "1", "-b", &path])
            .unwrap();
    }

    pub(super) fn unexport(&self) {
        self.tgtadm(&["--mode", "logicalunit", "--op", "delete", "--tid", "1", "--lun", "1"]).unwrap();
    }

    fn check_fails(&self, with: &str) {
        let output = self.ha_storage().arg("check").output().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(with),
            "{output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_export_is_found_under_any_name() {
    let host = Host::start();
    symlink("v1.img", host.path("symlink")).unwrap();
    fs::hard_link(host.path("v1.img"), host.path("hardlink")).unwrap();
    for alias in ["symlink", "hardlink"] {
        host.export(alias);
        host.check_fails(OTHER);
        for action in [revoke(), attach()] {
            let outcome = host.carry(&action, N1, 5).await;
            assert!(
                matches!(&outcome, Outcome::Refused(why) if why.to_string().contains(OTHER)),
                "{outcome:?}"
            );
        }
        // tgtd still has the disk open.
        fs::remove_file(host.path(alias)).unwrap();
        assert!(matches!(host.asked().await, Finding::Unprovable(why) if why.contains(alias)));
        assert!(matches!(host.carry(&revoke(), N1, 5).await, Outcome::Done(Confirmation::Asked(_))));
        host.unexport();
    }
    fs::copy(host.path("v1.img"), host.path("copy")).unwrap();
    host.export("copy");
    done(host.carry(&revoke(), N1, 6).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_volumes_on_one_disk_never_have_two_holders() {
    let mut host = Host::start();
    let (mut config, alias) = (host.log("ha-storage.toml"), host.path("alias"));
    writeln!(config, "[[volume]]\nname = \"v2\"\ntarget = \"{TARGET}b\"\nbacking = {alias:?}").unwrap();
    host.start_daemon();
    // The link appears after the start, as those of LVM may.
    symlink("v1.img", alias).unwrap();
    host.check_fails("are the same disk");
    done(host.carry(&attach(), N1, 5).await);
    let (node, provider) = ("n2".parse().unwrap(), "stor".parse().unwrap());
    let second = Action::Attach { node, provider, volume: "v2".parse().unwrap(), index: 0 };
    assert!(matches!(host.carry(&second, N2, 6).await, Outcome::Refused(_)));
    assert_eq!(host.rights().0, [N1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_logs_in_under_another_name_is_not_revoked() {
    let host = Host::start();
    done(host.carry(&attach(), N1, 5).await);
    let mut writer = host.writer("n1");
    assert_eq!(writer.line(), "1");
    let volume = Check::Volume(Volume { provider: "stor".parse().unwrap(), volume: "v1".parse().unwrap() });
    let ask = async |active: &str, spare: &str| {
        let node = |name: &str| (name.parse().unwrap(), name_of(name));
        let described = Initiators { active: Some(node(active)), spares: [node(spare)].into() };
        check_against(&host.backend(), &volume, &described.into(), Instant::now() + PATIENCE).await
    };
    assert_eq!(ask("n1", "n2").await, Finding::Fine);
    assert!(matches!(ask("node1", "n2").await, Finding::Faulty(why) if why.contains(N1)));
    assert!(matches!(ask("n1", "node2").await, Finding::Faulty(why) if why.contains("spare node2")));
    let outcome = host.carry(&revoke(), &name_of("node1"), 6).await;
    assert!(
        matches!(&outcome, Outcome::Refused(Refusal::HeldByOther(who)) if who.starts_with(N1)),
        "{outcome:?}"
    );
    // The operator revokes the real name with the token that the volume shows, and the failover goes on.
    done(host.carry(&revoke(), N1, 5).await);
    assert!(writer.end().1.starts_with("write: "));
    done(host.carry(&revoke(), &name_of("node1"), 7).await);
    let late = host.carry(&attach(), N1, 6).await;
    assert_eq!(late, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(6), newest: LogIndex(7) }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoke_that_cannot_be_recorded_is_not_done() {
    let host = Host::start();
    done(host.carry(&attach(), N1, 5).await);
    fs::create_dir(host.path("state/v1.new")).unwrap();
    let outcome = host.carry_for(&revoke(), N1, 6, Duration::from_millis(500)).await;
    assert!(!matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    fs::remove_dir(host.path("state/v1.new")).unwrap();
    done(host.carry(&revoke(), N1, 7).await);
}

#[test]
fn the_manuals_first_attach_works_and_fails_aloud_with_a_wrong_token() {
    let host = Host::start();
    let page = include_str!("../../../../../docs/devices/iscsi.md");
    let block = page.split("```").find(|block| block.contains("| curl")).unwrap();
    let command = block.strip_prefix("console\n$ ").unwrap();
    assert!(command.contains("https://10.78.0.1:7400/"), "{command}");
    let command = command.replace("10.78.0.1:7400", &host.api.to_string());
    let command = command.replace("web-root", "v1").replace("org.example", "lab");
    let run = |token: &str| {
        fs::write(host.path("token"), token).unwrap();
        Command::new("sh")
            .args(["-c", &command])
            .env("no_proxy", "*")
            .current_dir(host.path(""))
            .output()
            .unwrap()
    };
    let wrong = run("wrong");
    assert!(!wrong.status.success() && wrong.stdout.starts_with(b"wrong or missing token"), "{wrong:?}");
    assert!(run(TOKEN).status.success());
    assert_eq!(host.holder(), [N1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_finds_wrong_names_and_leaves_out_unknown_and_faulty_volumes() {
    let host = Host::start();
    done(host.carry(&attach(), N1, 5).await);
    let volume = |name: &str| {
        Check::Volume(Volume { provider: "stor".parse().unwrap(), volume: name.parse().unwrap() })
    };
    let ask = async |active: &str, spare: &str| {
        let node = |name: &str| (name.parse().unwrap(), name_of(name));
        let described = Initiators { active: Some(node(active)), spares: [node(spare)].into() };
        let batch = ["missing", "v1"].map(|name| (volume(name), described.clone()));
        check_batch(&host.backend(), &batch, Instant::now() + PATIENCE).await
    };

    assert_eq!(ask("n1", "n2").await, [None, Some(Finding::Fine)]);
    assert!(matches!(&ask("node1", "n2").await[1], Some(Finding::Faulty(why)) if why.contains(N1)));
    assert!(
        matches!(&ask("n1", "node2").await[1], Some(Finding::Faulty(why)) if why.contains("spare node2"))
    );

    symlink("v1.img", host.path("alias")).unwrap();
    host.export("alias");
    assert_eq!(ask("n1", "n2").await, [None, None]);

    fs::remove_file(host.path("alias")).unwrap();
    assert!(matches!(ask("n1", "n2").await[1], Some(Finding::Unprovable(_))));
}
