//! `docs/examples/exec-provider.py`, as shipped, through every step of a failover on real tgt and Open vSwitch.

use super::*;
use crate::real::openvswitch::{Switch, close, open};
use provisioning::{Initiators, check_against};
use vocabulary::{Boot, Confirmation, Epoch, SwitchPort};

struct Site {
    host: Host,
    switch: Switch,
    backend: Backend,
}

impl Site {
    fn start() -> Site {
        let (mut host, switch) = (Host::start(), Switch::start());
        host.daemon = None;
        let program = include_str!("../../../../../docs/examples/exec-provider.py");
        fs::write(host.path("site"), program).unwrap();
        fs::set_permissions(host.path("site"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(host.path("debian.image"), "kernel vmlinuz ha.instance={instance} ha.epoch={epoch}")
            .unwrap();
        let path = |name| host.path(name).display().to_string();
        let settings = [
            ("dir", path("")),
            ("iqn", "iqn.2026-01.lab".to_owned()),
            ("TGT_IPC_SOCKET", path("tgt")),
            ("OVS_RUNDIR", switch.path("")),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value)).into();
        let kind = ProviderKind::Exec { program: "site".parse().unwrap(), settings, secret: None };
        let backend = backend_with_secret(
            &kind,
            b"",
            ClusterContext { programs: &host.path(""), ..ClusterContext::placeholder() },
        )
        .unwrap();
        Site { host, switch, backend }
    }

    async fn carry(&self, action: Action, initiator: &str, token: u64) -> Outcome {
        let effect = Effect { token: LogIndex(token), plan: Some(PlanId(1)), action };
        carry_out(&self.backend, &effect, Some(initiator), &AlwaysPermit, Instant::now() + PATIENCE).await
    }

    async fn ask(&self, object: &Check) -> Finding {
        let described =
            Initiators { active: Some(("n1".parse().unwrap(), N1.to_owned())), spares: [].into() };
        check_against(&self.backend, object, &described.into(), Instant::now() + PATIENCE).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_carries_a_failover() {
    let site = Site::start();
    done(site.carry(attach(), N1, 0).await);
    done(site.carry(open("p1", 100), N1, 0).await);
    let mut writer = site.host.initiator(&["write", N1]);
    assert_eq!(writer.line(), "1");
    assert!(site.switch.forwards("p1"));
    for action in [revoke(), snapshot(3), attach()] {
        assert_eq!(site.carry(action, N2, 4).await, Outcome::Refused(Refusal::HeldByOther(N1.to_owned())));
    }

    done(site.carry(revoke(), N1, 5).await);
    let written = site.host.written();
    done(site.carry(close("p1"), N1, 6).await);
    assert!(writer.end().1.starts_with("write: "));
    assert_eq!((site.host.written(), site.switch.forwards("p1")), (written, false));
    done(site.carry(revoke(), N1, 7).await);
    let late = site.carry(attach(), N1, 6).await;
    assert_eq!(late, Outcome::Refused(Refusal::TokenTooOld { ours: LogIndex(6), newest: LogIndex(7) }));

    for old in ["v1.img@ha-f9", "v1.img@ha-f10"] {
        fs::write(site.host.path(old), "").unwrap();
    }
    let (node, provider, instance) = ("n2".parse().unwrap(), "site".parse().unwrap(), "web".parse().unwrap());
    let boot = Action::SetBoot { node, provider, instance, image: "debian".to_owned(), epoch: Epoch(2) };
    for (token, action) in (8..).zip([close("p2"), snapshot(11), attach(), open("p2", 100), boot]) {
        done(site.carry(action, N2, token).await);
    }
    assert_eq!(site.host.snapshots(), ["ha-f10", "ha-f11"]);
    assert_eq!(site.host.initiator(&["write", N2]).line(), "1");
    assert_eq!((site.host.login(N1, None), site.switch.forwards("p2")), (Err(NO_TARGET), true));
    let script = fs::read_to_string(site.host.path("boot/n2.ipxe")).unwrap();
    assert_eq!(script, "kernel vmlinuz ha.instance=web ha.epoch=2");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_reports_beforehand_what_it_lacks_and_what_it_cannot_prove() {
    let site = Site::start();
    let provider = || "site".parse().unwrap();
    let port = |name: &str| Check::Port(SwitchPort { provider: provider(), port: name.to_owned() });
    let image = |name: &str| Check::Boot(Boot { provider: provider(), image: name.to_owned() });
    let volume = |name: &str| Volume { provider: provider(), volume: name.parse().unwrap() };
    let v1 = Check::Volume(volume("v1"));
    for there in [port("p1"), image("debian"), v1.clone(), Check::Snapshot(volume("v1"))] {
        assert_eq!(site.ask(&there).await, Finding::Fine, "{there}");
    }
    for missing in [port("p9"), image("other"), Check::Volume(volume("v9")), Check::Backup(volume("v1"))] {
        assert!(matches!(site.ask(&missing).await, Finding::Absent(_)), "{missing}");
    }
    assert!(matches!(site.carry(backup(1), N1, 1).await, Outcome::Refused(Refusal::NotConfigured(_))));

    fs::hard_link(site.host.path("v1.img"), site.host.path("alias")).unwrap();
    site.host.export("alias");
    site.host.tgtadm(&["--mode", "target", "--op", "bind", "--tid", "1", "-I", "ALL"]).unwrap();
    assert!(matches!(site.ask(&v1).await, Finding::Faulty(why) if why.starts_with("held by ALL")));
    assert!(matches!(site.carry(revoke(), N1, 2).await, Outcome::Refused(Refusal::HeldByOther(_))));

    site.switch.vsctl(&["set-fail-mode", "sw0", "secure"]);
    assert!(matches!(site.ask(&port("p1")).await, Finding::Unprovable(_)));
    assert!(matches!(site.carry(close("p1"), N1, 3).await, Outcome::Done(Confirmation::Asked(_))));
}
