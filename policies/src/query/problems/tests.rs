//! The problems of a service, from holders' reports that are written out here, and the rule for destructive advice.

use super::*;
use crate::model::{Command, Evidence, Step, Verdict};
use crate::query::tests::{apply, name};
use crate::state::InstanceRecord;
use crate::state::service_health::ServiceCondition;
use std::path::{Path, PathBuf};
use vocabulary::*;

const SITE: &str = "
[[provider]]
name = 'nas'
kind = 'shared'
volumes.db = { url = 'iscsi://192.0.2.20/iqn.2026-01.example.nas:db/0' }
[[instance]]
name = 'shop'
node = 'n1'
policy = 'quick'
volumes = [{ provider = 'nas', volume = 'db' }]
mounts = [{ volume = 'db', path = '/srv/db' }]
addresses = [{ address = '192.0.2.50/24' }]
units = ['db.service', 'web.service']
check = { redis = 6379 }
";

fn node(number: usize, labels: &str) -> String {
    format!(
        "[[node]]\nname = 'n{number}'\nagent_key = 'sealed:v1:00'\ninitiator = 'iqn.n{number}'\nlabels = {{ {labels} }}\n\
         [[node.fencing]]\ndriver = 'ipmi'\naddress = '10.1.0.{number}:623'\nuser = 'ha'\npassword = 'sealed:v1:00'\n"
    )
}

/// `shop` runs on n1, and n2 is its spare.
struct Cluster {
    state: ClusterState,
    view: View,
}

impl Cluster {
    fn new() -> Cluster {
        let documents = toml::from_str(&[node(1, ""), node(2, ""), SITE.to_owned()].concat()).unwrap();

        let mut state = ClusterState { level: Level::INSPECTIONS, ..ClusterState::default() };
        apply(&mut state, Command::ApplyInventory(Box::new(documents)));
        apply(&mut state, Command::Arm { reason: "go live".into() });
        apply(&mut state, Command::TookOver { member: MemberId(1), boot: BootId(7) });

        let mut cluster = Cluster { state, view: View::default() };
        for node in ["n1", "n2"] {
            cluster.lead(Step::Judge {
                node: name(node),
                verdict: Verdict::Healthy,
                evidence: Evidence::default(),
            });
        }

        let prepared = [(name("shop"), SpareReadiness::default())].into();
        cluster.report("n2", HolderStatus { prepared, ..HolderStatus::default() });
        cluster.holds(holding(ServiceState::Running));
        cluster
    }

    fn lead(&mut self, step: Step) -> LogIndex {
        let leader = self.state.leadership.unwrap().epoch;
        apply(&mut self.state, Command::Lead { leader, step })
    }

    fn report(&mut self, node: &str, status: HolderStatus) -> LogIndex {
        let inspected = Some(self.state.watch_revision);
        self.report_as_it_is(node, HolderStatus { inspected, ..status })
    }

    fn report_as_it_is(&mut self, node: &str, status: HolderStatus) -> LogIndex {
        let (seen, status) = (self.state.applied, Box::new(status));
        self.lead(Step::Holder { node: name(node), seen, status, sender: None })
    }

    fn holds(&mut self, holding: Holding) -> LogIndex {
        self.report("n1", HolderStatus { holding: Some(holding), ..HolderStatus::default() })
    }

    fn shop(&self) -> &InstanceRecord {
        &self.state.instances[&name::<InstanceId>("shop")]
    }

    fn alarms(&self) -> Vec<Problem> {
        let coverage = Coverage::of(&self.state, &self.view);
        let all = problems(&self.state, &self.view, &coverage, &MemberFacts::default());
        all.into_iter().filter(|it| it.severity > Severity::Info).collect()
    }

    fn codes(&self) -> Vec<(ProblemCode, Severity)> {
        self.alarms().iter().map(|it| (it.code, it.severity)).collect()
    }

    fn next(&self) -> String {
        self.alarms()[0].next.as_ref().unwrap().to_string()
    }

    /// The conditions of the mount, the address and `web.service`.
    fn parts(&self) -> [PartCondition; 3] {
        let mount = ServicePart::Mount { path: name("/srv/db") };
        let address = ServicePart::Address { address: name("192.0.2.50") };
        [mount, address, unit("web.service")].map(|part| self.state.part_status(self.shop(), part).condition)
    }
}

fn holding(state: ServiceState) -> Holding {
    Holding {
        volumes: [Volume { provider: name("nas"), volume: name("db") }].into(),
        addresses: [name("192.0.2.50")].into(),
        reached: Some(Milestone::CheckPassed),
        ..Holding::new(name("shop"), Epoch(1), state)
    }
}

fn unit(unit: &str) -> ServicePart {
    ServicePart::Unit { unit: name(unit) }
}

fn failed(parts: impl IntoIterator<Item = ServicePart>) -> Holding {
    let status = |part| PartStatus { part, condition: PartCondition::Failed, why: None };
    let parts = parts.into_iter().map(status).collect();
    Holding { parts, ..holding(ServiceState::Failed { why: "exit status 1".into() }) }
}

fn restarting() -> Holding {
    holding(ServiceState::Restarting { why: "web.service has stopped".into() })
}

const SERVICE_DOWN: (ProblemCode, Severity) = (ProblemCode::ServiceDown, Severity::Critical);

#[test]
fn a_service_that_does_not_serve_is_critical_except_in_maintenance() {
    let cannot_start = holding(ServiceState::Starting { trouble: Some("no route".into()) });
    let has_failed = (ProblemCode::ServiceFailed, Severity::Critical);

    for (holding, expected) in
        [(restarting(), SERVICE_DOWN), (cannot_start, SERVICE_DOWN), (failed([]), has_failed)]
    {
        let mut cluster = Cluster::new();
        assert_eq!(cluster.codes(), []);

        cluster.holds(holding);
        assert_eq!(cluster.codes(), [expected]);

        apply(
            &mut cluster.state,
            Command::Maintain { node: name("n1"), reason: Some("upgrade".into()), until: None },
        );
        assert_eq!(cluster.codes(), []);
    }
}

#[test]
fn a_start_or_an_ordered_restart_is_no_alarm_until_it_is_late() {
    let mut starts = Cluster::new();
    starts.holds(holding(ServiceState::Starting { trouble: None }));

    let mut restarts = Cluster::new();
    let order = Command::Restart { instance: name("shop"), unit: None, reason: "new key".into() };
    let restarted = Some(apply(&mut restarts.state, order));
    restarts.holds(Holding { restarted, ..holding(ServiceState::Starting { trouble: None }) });

    for mut cluster in [starts, restarts] {
        cluster.view.at = Wall(14_000);
        assert_eq!(cluster.codes(), []);

        cluster.view.at = Wall(15_000);
        assert_eq!(cluster.codes(), [(ProblemCode::ServiceStarting, Severity::Critical)]);

        cluster.view.at = Wall(120_000);
        assert_eq!(cluster.codes(), [SERVICE_DOWN]);
    }
}

#[test]
fn in_maintenance_a_failed_mount_or_address_is_advised_no_restart() {
    let (restart, end) = ("restart shop --unit db.service --reason TEXT", "hactl node maintenance off n1");
    for (part, command) in [
        (ServicePart::Mount { path: name("/srv/db") }, end),
        (ServicePart::Address { address: name("192.0.2.50") }, end),
        (unit("db.service"), restart),
    ] {
        let mut cluster = Cluster::new();
        apply(
            &mut cluster.state,
            Command::Maintain { node: name("n1"), reason: Some("work".into()), until: None },
        );
        cluster.holds(failed(vec![part]));

        let record = cluster.state.instances.values().next().unwrap();
        let advice = services::service_advice(&cluster.state, record, cluster.view.at).unwrap().to_string();
        assert!(advice.ends_with(command), "{advice}");
    }
}

#[test]
fn a_failed_service_is_advised_the_smallest_restart_after_the_journal() {
    let web_check = ServicePart::Check { unit: Some(name("web.service")) };
    for (parts, option) in [
        (vec![unit("web.service"), web_check], " --unit web.service"),
        (vec![unit("web.service"), unit("db.service")], ""),
        (vec![unit("web.service"), ServicePart::Check { unit: None }], ""),
        (vec![unit("web-helper.service")], ""),
    ] {
        let mut cluster = Cluster::new();
        cluster.holds(failed(parts));

        let journal = "on n1, see `journalctl -u ha-agent-hold -u db.service -u web.service`";
        let restart = format!("hactl instance restart shop{option} --reason TEXT");
        assert_eq!(cluster.next(), format!("{journal}; once the cause is fixed: {restart}"));

        let command = cluster.alarms()[0].next.as_ref().unwrap().command(&cluster.state).unwrap();
        apply(&mut cluster.state, command);
    }
}

#[test]
fn a_lost_volume_is_one_problem_that_says_whose_fault_it_is() {
    let dependency = Dependency::Volume { volume: name("db") };
    let no_path = "no path".to_owned();
    for (result, blame, next) in [
        (
            DependencyResult::Works,
            "the fault is n1's, as n2 does not have it; it is not moved: policy quick has services.move_on_node_fault=false",
            "repair n1's connection to the storage (volume db)",
        ),
        (
            DependencyResult::Fails(no_path.clone()),
            "the fault is the storage's, so a move would not help (n2: no path)",
            "repair the storage (volume db)",
        ),
        (
            DependencyResult::Unknown(no_path.clone()),
            "it is not moved until it is known whose fault that is: n2 cannot test it: no path",
            "check the storage",
        ),
    ] {
        let mut cluster = Cluster::new();
        let (symptom, why) = (Symptom::Silence, "no answer".to_owned());
        let faults = vec![DependencyFault {
            dependency: dependency.clone(),
            symptom,
            is_confirmed: true,
            is_intermittent: false,
            why,
        }];
        let warnings = vec!["cannot read the reservation".to_owned()];
        let token = cluster.holds(Holding { faults, warnings, ..holding(ServiceState::Running) });
        cluster.lead(Step::TestDependencies {
            node: name("n1"),
            instance: None,
            token,
            spares: [name("n2")].into(),
            is_late: false,
        });

        let tested =
            vec![DependencyReport { token, instance: name("shop"), dependency: dependency.clone(), result }];
        let prepared =
            [(name("shop"), SpareReadiness { lacks: vec![no_path.clone()], warnings: vec![] })].into();
        cluster.report("n2", HolderStatus { tested, prepared, ..HolderStatus::default() });
        cluster.view.instances.insert(name("shop"), vec![Waiting::FaultMovesOff { policy: name("quick") }]);

        assert_eq!(cluster.codes(), [(ProblemCode::DependencyFailed, Severity::Critical)]);
        assert_eq!(cluster.alarms()[0].text, format!("service failed: volume db fails (no answer); {blame}"));
        assert!(cluster.next().starts_with(next), "{}", cluster.next());
        assert_eq!(cluster.state.service_health(cluster.shop()).unwrap().condition, ServiceCondition::Failed);
        assert_eq!(cluster.parts(), [PartCondition::Failed, PartCondition::Up, PartCondition::Up]);
    }
}

#[test]
fn a_part_is_up_only_by_a_current_report() {
    use PartCondition::{Failed, Starting, Unknown, Up};

    let mut cluster = Cluster::new();
    cluster.holds(Holding { addresses: [].into(), ..failed([unit("web.service")]) });
    assert_eq!(cluster.parts(), [Up, Starting, Failed]);

    cluster.lead(Step::HolderSilent { node: name("n1") });
    assert_eq!(cluster.parts(), [Unknown; 3]);
}

#[test]
fn a_holder_of_release_0_3_is_named_and_asked_for_nothing_new() {
    let mut cluster = Cluster::new();
    cluster.report_as_it_is("n1", HolderStatus { holding: Some(failed([])), ..HolderStatus::default() });
    cluster.report_as_it_is("n2", HolderStatus::default());
    let outdated = |cluster: &Cluster| {
        let all = cluster.alarms().into_iter().filter(|it| it.code == ProblemCode::HolderOutdated);
        Vec::from_iter(all.map(|it| it.subject.to_string()))
    };

    assert_eq!(outdated(&cluster), ["node/n1", "node/n2"]);
    assert_eq!(cluster.parts(), [PartCondition::Unknown; 3]);
    assert!(!cluster.next().contains("restart"), "{}", cluster.next());

    let documents = toml::from_str(&SITE.replace("redis", "tcp")).unwrap();
    apply(&mut cluster.state, Command::ApplyInventory(Box::new(documents)));
    assert_eq!(outdated(&cluster), [""; 0]);
}

#[test]
fn a_holder_that_says_its_version_is_taken_at_its_word() {
    let mut cluster = Cluster::new();
    cluster.lead(Step::Raise { level: Level::APPROVALS });

    for (version, is_old) in [(Some(HolderVersion::CURRENT), false), (None, true)] {
        cluster.report_as_it_is("n2", HolderStatus { version, ..HolderStatus::default() });
        assert_eq!(cluster.state.nodes[&name::<NodeId>("n2")].may_have_old_holder(), is_old);
    }
}

#[test]
fn a_configuration_that_the_next_start_would_refuse_is_a_warning_until_it_is_corrected() {
    let mut cluster = Cluster::new();
    cluster.lead(Step::Raise { level: Level::APPROVALS });
    let report = |cluster: &mut Cluster, config_fault| {
        let holding = Some(holding(ServiceState::Running));
        cluster.report("n1", HolderStatus { holding, config_fault, ..HolderStatus::default() })
    };

    for (line, place) in [(Some(12), "line 12 of its agent.toml"), (None, "its agent.toml or its key file")] {
        report(&mut cluster, Some(ConfigFault { line }));
        assert_eq!(cluster.codes(), [(ProblemCode::AgentMisconfigured, Severity::Warning)]);
        assert!(cluster.alarms()[0].text.starts_with(place));
        assert!(cluster.next().contains("on n1, correct what `ha-agent check"), "{}", cluster.next());
    }

    report(&mut cluster, None);
    assert_eq!(cluster.codes(), []);
}

/// n1 has `item` with the digest `a`.
fn cluster_with_manifest(item: &str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.lead(Step::Raise { level: Level::APPROVALS });

    let items = [(ComparedItem(item.to_owned()), Digest("a".to_owned()))].into();
    let manifest = Manifest { digest: Digest("all".to_owned()), roots: Default::default(), items };
    let compared = [(name("shop"), ComparisonResult::Manifest(manifest))].into();

    let (version, holding) = (Some(HolderVersion::CURRENT), Some(holding(ServiceState::Running)));
    cluster.report("n1", HolderStatus { version, holding, compared, ..HolderStatus::default() });
    cluster
}

fn report_digest_of_spare(cluster: &mut Cluster, item: &str, own: Option<&str>) {
    let digest = |text: &str| Digest(text.to_owned());
    let difference =
        Difference { item: ComparedItem(item.to_owned()), active: Some(digest("a")), spare: own.map(digest) };
    let first = Vec::from_iter((own != Some("a")).then_some(difference));

    let compared = [(name("shop"), ComparisonResult::Differences { reference: digest("all"), first })].into();
    let prepared = [(name("shop"), SpareReadiness::default())].into();
    cluster.report(
        "n2",
        HolderStatus { version: Some(HolderVersion::CURRENT), prepared, compared, ..HolderStatus::default() },
    );
}

fn accept_spare(cluster: &mut Cluster) {
    apply(
        &mut cluster.state,
        Command::AcceptSpare { instance: name("shop"), node: name("n2"), reason: "intended".into() },
    );
}

#[test]
fn a_differing_file_is_a_warning_until_it_is_accepted_and_again_when_it_changes() {
    let mut cluster = cluster_with_manifest("/etc/shop.conf");
    report_digest_of_spare(&mut cluster, "/etc/shop.conf", None);
    assert_eq!(cluster.codes(), [(ProblemCode::SpareDiffers, Severity::Warning)]);
    assert!(cluster.alarms()[0].text.ends_with("differs from n1 in /etc/shop.conf (only on n1)"));
    assert!(cluster.next().contains("hactl instance accept shop --spare n2"), "{}", cluster.next());

    accept_spare(&mut cluster);
    assert_eq!(cluster.codes(), []);
    let tasks = ["n1", "n2"].map(|it| cluster.state.comparison_tasks(&name(it)).remove(0));
    assert_eq!(tasks.map(|it| (it.reference.is_some(), it.accepted.len())), [(false, 0), (true, 1)]);

    report_digest_of_spare(&mut cluster, "/etc/shop.conf", Some("b"));
    assert_eq!(cluster.codes(), [(ProblemCode::SpareDiffers, Severity::Warning)]);
}

#[test]
fn a_spare_of_another_pair_compares_nothing() {
    let mut cluster = cluster_with_manifest("/etc/shop.conf");
    report_digest_of_spare(&mut cluster, "/etc/shop.conf", None);
    assert_eq!(cluster.state.comparison_tasks(&name("n2")).len(), 1);

    let mut node = Node::clone(&cluster.state.nodes[&name::<NodeId>("n2")].node);
    node.labels.insert("pair".to_owned(), "mail".to_owned());
    cluster.state.nodes.get_mut(&name::<NodeId>("n2")).unwrap().node = node.into();
    assert_eq!(cluster.state.comparison_tasks(&name("n2")), []);
}

#[test]
fn with_many_pairs_in_one_network_each_spare_asks_the_service_of_its_own() {
    let mut cluster = Cluster::new();
    cluster.lead(Step::Raise { level: Level::APPROVALS });

    let status = HolderStatus { version: Some(HolderVersion::CURRENT), ..HolderStatus::default() };
    let actives = (10..30).step_by(2);

    for active in actives.clone() {
        let (instance, address) = (format!("shop{active}"), format!("192.0.2.1{active}"));
        let pair = [active, active + 1].map(|number| node(number, &format!("pair = '{instance}'"))).concat();
        let documents = format!(
            "{pair}[[instance]]\nname = '{instance}'\nnode = 'n{active}'\npolicy = 'quick'\n\
             addresses = [{{ address = '{address}/24' }}]\nunits = ['web.service']\n"
        );
        apply(&mut cluster.state, Command::ApplyInventory(Box::new(toml::from_str(&documents).unwrap())));

        let (instance, volumes, addresses) = (name(&instance), [].into(), [name(&address)].into());
        let holding = Some(Holding { instance, volumes, addresses, ..holding(ServiceState::Running) });
        cluster.report(&format!("n{active}"), HolderStatus { holding, ..status.clone() });
        cluster.report(&format!("n{}", active + 1), status.clone());
    }

    for active in actives {
        let order = cluster.state.holder_order(&name(&format!("n{}", active + 1)), &status);
        let HolderOrder::Release { prepare, .. } = order else { panic!("{order:?}") };

        let asked = prepare.iter().filter(|it| it.client_test.is_some()).map(|it| it.instance.to_string());
        assert_eq!(Vec::from_iter(asked), [format!("shop{active}")]);
    }
}

#[test]
fn a_spare_that_lacks_the_service_is_not_also_said_to_differ() {
    let mut cluster = cluster_with_manifest("/etc/shop.conf");
    report_digest_of_spare(&mut cluster, "/etc/shop.conf", None);

    let mut status = cluster.state.nodes[&name::<NodeId>("n2")].holder.as_ref().unwrap().status.clone();
    status.prepared.values_mut().for_each(|it| it.lacks.push("db.service is not installed".to_owned()));
    cluster.report("n2", status);
    assert_eq!(cluster.codes(), [(ProblemCode::Unprotected, Severity::Warning)]);
}

#[test]
fn a_spare_that_gives_an_owner_of_files_another_id_protects_nothing() {
    let mut cluster = cluster_with_manifest("/etc/shop.conf");
    let readiness = SpareReadiness { lacks: vec![], warnings: vec!["user anna has another id".to_owned()] };
    cluster.report(
        "n2",
        HolderStatus { prepared: [(name("shop"), readiness)].into(), ..HolderStatus::default() },
    );

    assert_eq!(cluster.codes(), [(ProblemCode::Unprotected, Severity::Warning)]);
    assert!(cluster.alarms()[0].text.contains("user anna has another id"), "{:?}", cluster.alarms());
}

#[test]
fn another_version_of_a_package_is_a_warning_only_after_a_day() {
    let mut cluster = cluster_with_manifest("nginx");
    report_digest_of_spare(&mut cluster, "nginx", Some("b"));
    let since = cluster.shop().differences.patching_since[&name::<NodeId>("n2")];

    for (hours, expected) in [(23, 0), (24, 1)] {
        cluster.view.at = Wall(since.0 + hours * 3_600_000);
        assert_eq!(cluster.codes().len(), expected, "after {hours} h");
    }
}

#[test]
fn a_failed_start_is_forgotten_when_what_differed_then_is_equal() {
    for (digests, is_forgotten) in [([None, None, Some("a")], true), ([Some("a"), None, Some("a")], false)] {
        let mut cluster = cluster_with_manifest("/etc/shop.pem");
        let failure =
            crate::state::FailedStart { at: Wall(0), why: "no certificate".to_owned(), has_differed: None };
        let record = cluster.state.instances.get_mut(&name::<InstanceId>("shop")).unwrap();
        record.runs.failed_starts.insert(name("n2"), failure);

        for own in digests {
            assert!(!cluster.shop().runs.failed_starts.is_empty());
            report_digest_of_spare(&mut cluster, "/etc/shop.pem", own);
        }
        assert_eq!(cluster.shop().runs.failed_starts.is_empty(), is_forgotten, "{digests:?}");
    }
}

#[test]
fn accepting_another_spare_ends_no_failed_start() {
    let mut cluster = cluster_with_manifest("/etc/shop.pem");
    report_digest_of_spare(&mut cluster, "/etc/shop.pem", None);
    let failure =
        crate::state::FailedStart { at: Wall(0), why: "no certificate".to_owned(), has_differed: Some(true) };
    let record = cluster.state.instances.get_mut(&name::<InstanceId>("shop")).unwrap();
    record.runs.failed_starts.insert(name("n3"), failure);

    accept_spare(&mut cluster);
    assert_eq!(cluster.shop().runs.failed_starts[&name::<NodeId>("n3")].has_differed, Some(false));
}

/// The source files at or below this path, without tests.
fn sources(path: &Path) -> Vec<PathBuf> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| sources(&entry.unwrap().path())).collect();
    }
    Vec::from_iter((!path.ends_with("tests.rs")).then(|| path.to_owned()))
}

#[test]
fn no_next_step_destroys_anything_while_there_is_another_way() {
    let never = ["mkfs", "wipefs", "--force", "instance reboot"];
    let power_cuts = ["hactl instance evacuate", "hactl fence", "hactl node power off"];
    // A quarantined node should be off already.
    let conditions = ["only if", "is quarantined"];

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let places = ["query/problems", "model/waiting", "state/service_health.rs", "state/holders/report.rs"];
    let files = places.iter().flat_map(|place| sources(&root.join(place)));
    let code = String::from_iter(files.map(|file| std::fs::read_to_string(file).unwrap()));
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));

    let mut power_cuts_found = 0;
    for line in lines {
        assert!(!never.iter().any(|word| line.contains(word)), "{line}");

        if let Some(at) = power_cuts.iter().find_map(|command| line.find(command)) {
            assert!(
                conditions.iter().any(|it| line[..at].contains(it)),
                "say when nothing else helps: {line}"
            );
            power_cuts_found += 1;
        }
    }
    assert!(power_cuts_found > 0, "the advice has moved to other files");
}
