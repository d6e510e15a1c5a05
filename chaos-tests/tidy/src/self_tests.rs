//! Each check reports what it should, and nothing else.

use crate::audited::{FUNCTION_LINES_MAX, hard_to_audit, is_part_of};
use crate::conventions::{LINES_MAX, metaphors, stopped_clocks, too_long, unfinished};
use crate::dependencies::forbidden;
use crate::imports::edges;
use crate::layers::{crowded, cycles, stray_methods, upward};
use crate::mutation::reachable_mutators;
use crate::pages::{commit_ids, issue_numbers, misnamed};
use crate::pinned::{self, Pin};
use crate::planted::{of_operator, of_simulator, unproven};
use crate::purity::{asks_for_provider_kind, impure, unshown, wildcards_are_denied};
use crate::sleeps;
use crate::source::{bare, before_tests, code_of};
use crate::texts::{foreign_notes, registries};

#[test]
fn on_the_files_of_an_audited_module() {
    let is_audited = |path| is_part_of(path, "src/planner");

    assert!(is_audited("src/planner.rs") && is_audited("src/planner/service/new.rs"));
    assert!(!is_audited("src/planner_view.rs") && !is_audited("src/planner/tests.rs"));
}

#[test]
fn on_a_crate_that_knows_too_much() {
    let manifest = |name: &str, dependencies: &str| format!("[package]\nname = \"{name}\"\n{dependencies}");
    let bad = [
        ("policies", "[dependencies]\nfencing = { workspace = true }"),
        ("vocabulary", "[dependencies]\npolicies.workspace = true"),
        ("tidy", "[dev-dependencies.vocabulary]\nworkspace = true"),
        ("ha-api", "[dependencies]\nprovisioning = { workspace = true }"),
        ("fencing", "[dependencies]\npolicies = { workspace = true }"),
        ("fencing", "[dependencies]\nraft-store = \"1\""),
        ("provisioning", "[dev-dependencies]\nfencing = { path = \"../fencing\" }"),
        ("supervisor", "[dependencies]\nopenraft = \"1\""),
        ("supervisor", "[dependencies]\nlog = { package = \"openraft\", version = \"1\" }"),
        ("supervisor", "[dev-dependencies]\nchaos-tests = { workspace = true }"),
        ("supervisor", "[dependencies]\nha-agent = { workspace = true }"),
        ("ha-agent", "[target.'cfg(unix)'.dependencies]\nsled = \"1\""),
        ("fencing", "[dependencies]\ntest-support = { workspace = true }"),
        ("fencing", "[build-dependencies]\ntest-support = { workspace = true }"),
        ("policies", "[dev-dependencies]\ntest-support = { workspace = true }"),
        ("demo", "[dependencies]\ncheckers = { workspace = true }"),
        ("stranger", ""),
        ("policies", "[workspace.dependencies]\nlog = { package = \"sled\", version = \"1\" }"),
        ("policies", "dependencies"),
    ];
    for (name, dependencies) in bad {
        assert_eq!(forbidden("x", &manifest(name, dependencies)).len(), 1, "{name}: {dependencies}");
    }
    let good = manifest("raft-store", "[dependencies]\nopenraft = \"1\"\npolicies = \"1\"");
    assert_eq!(forbidden("x", &good), Vec::<String>::new());
    let good = manifest("fencing", "[dev-dependencies]\ntest-support = { workspace = true }");
    assert_eq!(forbidden("x", &good), Vec::<String>::new());
    assert_eq!(forbidden("x", "[workspace.dependencies]\nsled = \"1\"\n"), Vec::<String>::new());
}

#[test]
fn on_modules_that_import_each_other_in_a_cycle() {
    let files = [
        ("lib.rs", "mod a;\npub use a::A;\npub use b::*;\npub use c::{C as See, Other};\npub use others::*;"),
        ("a.rs", "use crate::{\n    d::Down,\n    b::{self, B},\n};\npub struct A;"),
        ("b.rs", "name!(\n    /// Made by a macro.\n    Made\n);\npub struct B(crate::See);"),
        ("c/mod.rs", "pub struct C;"),
        ("c/inner.rs", "//! crate::d::Down\nfn f() { super::super::A::new() }"),
        ("d.rs", "pub struct Down;\n#[cfg(test)]\nmod tests { use crate::a::A; }"),
        ("e.rs", "use crate::{a::A, Stranger};\nuse super::Made;"),
        ("e/tests.rs", "use crate::f::F;"),
        ("f.rs", "use crate::e::E;"),
    ];
    let cycle = "a -> b -> c -> a is a cycle
    x/src/a.rs:1 imports crate::b::self
    x/src/b.rs:5 imports crate::See
    x/src/c/inner.rs:2 imports super::super::A::new";
    let cycles = |files: &[_]| cycles(&[], &edges("x/src", files));
    assert_eq!(cycles(&files), [cycle]);
    let made = [files[0], files[2], ("c.rs", "use crate::Made;")];
    assert_eq!(cycles(&made).len(), 1, "the root has it from b");
    assert_eq!(cycles(&[files[0], files[2], files[3], files[5]]), Vec::<String>::new());
}

#[test]
fn on_an_import_from_a_higher_layer() {
    let files = [("a/low.rs", ""), ("a/high/x.rs", "use crate::b::B;"), ("b.rs", "use super::a::low::L;")];
    let findings = |layers| upward(layers, &edges("src", &files));
    assert_eq!(findings(&["a", "b"]), ["src/a/high/x.rs:1 imports crate::b::B, but b is above a"]);
    assert_eq!(findings(&["a", "b", "a/high"]), Vec::<String>::new());
    assert_eq!(findings(&["a"]).len(), 2, "b is in no layer");
}

#[test]
fn on_a_crowded_folder() {
    let paths: Vec<String> =
        (0..17).flat_map(|n| [format!("src/m{n}.rs"), format!("src/m{n}/part.rs")]).collect();
    assert_eq!(crowded(paths.iter().map(String::as_str)), ["src: 17 modules, at most 16"]);
    assert_eq!(crowded(paths[2..].iter().map(String::as_str)), Vec::<String>::new());
}

#[test]
fn on_methods_far_from_their_type() {
    let methods = "impl<'a> State<'a> {}\nimpl Display for State<'_> {}";
    let files =
        [("state.rs", "pub struct State<'a>;"), ("state/apply.rs", methods), ("statement.rs", methods)];
    assert_eq!(stray_methods(&files), ["statement.rs: the methods of State belong in state.rs or state/"]);
}

#[test]
fn on_impure_code() {
    for bad in [
        "async fn look() {}",
        "use std::time::Duration;",
        "let now = Instant::now();",
        "use std::collections::HashMap;",
        "println!();",
        "tracing::info!();",
        "let x: u64 = rand::random();",
    ] {
        assert!(!impure("x", &code_of(bad)).is_empty(), "{bad}");
    }
    let good = "// no async, no clock\nlet brand = \"tokio\"; /// std::fs\n#[cfg(test)]\nmod tests {\n use std::fs;\n}";
    assert_eq!(impure("x", &code_of(good)), Vec::<String>::new());
}

#[test]
fn on_a_decision_that_names_a_kind_of_provider() {
    assert_eq!(asks_for_provider_kind("x", "matches!(kind, ProviderKind::Boot { .. })").len(), 1);
    assert_eq!(asks_for_provider_kind("x", "kind.and_then(ProviderKind::shared_volumes)").len(), 0);
}

#[test]
fn on_a_wildcard_that_is_allowed() {
    assert!(wildcards_are_denied("x", "// #![deny(clippy::wildcard_enum_match_arm)]\n").is_some());
    assert!(wildcards_are_denied("x", "#![deny(clippy::wildcard_enum_match_arm)]\n").is_none());
}

#[test]
fn on_a_reason_without_a_scenario() {
    let source = "#[derive(Serialize)]\n#[serde(rename_all = \"snake_case\")]\npub enum Why {\n    #[serde(rename = \"one\")]\n    First,\n    Two {\n        /// Field.\n        field: Up,\n    },\n}\nstruct Other;";
    let variants = pinned::variants(&pinned::types(source).unwrap(), "Why");
    assert_eq!(variants, ["One", "Two"]);
    let scenario = "Title [Two].\nat 1s\n----\n   1.000 wait n1 [One] text\n   2.000 end  x [Two] text\n";
    assert_eq!(unshown("Why", &variants, "wait", &[scenario]), ["Why::Two appears in no scenario"]);
}

#[test]
fn on_a_checker_without_a_planted_bug() {
    let files = [("log.rs", "\nimpl Checker for Log {}"), ("mod.rs", ""), ("way_out.rs", "")];
    assert_eq!(of_simulator(files.into_iter()), ["log"]);
    assert_eq!(of_operator(files.into_iter()), ["log", "way_out"]);
    let bugs = [
        "what = \"plans\"\nfinds = [\"linear\", \"log\"]\n[[edit]]\nfind = '''\nplans'''",
        "finds = [\"way out\"]\nmode = \"operator\"",
    ];
    assert_eq!(unproven(&["log", "plans", "way_out"], false, &bugs).len(), 2);
    assert_eq!(unproven(&["log"], true, &bugs).len(), 1);
    assert_eq!(unproven(&["way_out"], true, &bugs), Vec::<String>::new());
}

#[test]
fn on_a_sleep_in_a_test() {
    let in_module =
        |tests: &str| format!("fn product() {{ sleep(x); }}\n#[cfg(test)]\nmod tests {{\n{tests}\n}}");
    for bad in [
        "#[test]\nfn a() { thread::sleep(x); }",
        "fn a() { while now < deadline { sleep(x); } }",
        "fn a() { select! { () = sleep_until(now + x) => {} } }",
        "fn until() { sleep(x) }",
    ] {
        assert_eq!(sleeps::in_tests("src/a.rs", &in_module(bad)).len(), 1, "{bad}");
    }
    let good = "// sleep(x)\nuse tokio::time::sleep;\nfn late() { sleep(delay) }";
    assert_eq!(sleeps::in_tests("src/a.rs", &in_module(good)), Vec::<String>::new());

    let with_helper = "fn until() { loop { sleep(x) } }\nfn a() { sleep(x) }";
    let found = sleeps::in_tests("agent/tests/all/real/isolation.rs", with_helper);
    assert!(matches!(&found[..], [only] if only.contains(": a sleeps")), "{found:?}");
}

#[test]
fn on_a_way_to_change_the_state_outside_apply() {
    let cases = [
        ("state/node.rs", "impl NodeRecord { fn cordon(&mut self) {} }", 1),
        ("state.rs", "impl ClusterState { pub(crate) fn settle(&mut self) {} pub fn get(&self) {} }", 0),
        ("state/pairs.rs", "impl<'a> Tally<'a> { pub(crate) fn add(&mut self) {} }", 0),
        ("apply/nodes.rs", "impl ClusterState { pub(crate) fn a(&mut self) {} pub fn b(&mut self) {} }", 2),
        ("apply/nodes.rs", "impl ClusterState { pub(super) fn a(&mut self) {} fn b(&mut self) {} }", 0),
        ("apply/a/b.rs", "impl ClusterState { pub(in crate::apply) fn a(&mut self) {} }", 0),
        ("apply.rs", "impl ClusterState { pub(super) fn a(&mut self) {} pub fn apply(&mut self) {} }", 1),
        ("apply/committed.rs", "impl CommittedState { pub fn replace(&mut self) {} }", 0),
        ("engine.rs", "impl Engine { pub fn handle(&mut self) {} }", 0),
    ];
    for (file, text, count) in cases {
        assert_eq!(reachable_mutators(&format!("policies/src/{file}"), text).len(), count, "{text}");
    }
}

#[test]
fn on_a_long_function_and_a_packed_condition() {
    let count = |body: &str| hard_to_audit("x", &format!("impl A {{ fn f() {{ {body} }} }}")).len();

    assert_eq!(count(&"a();\n".repeat(FUNCTION_LINES_MAX - 1)), 0);
    assert_eq!(count(&"a();\n".repeat(FUNCTION_LINES_MAX)), 1);
    let rows = "A => { a() }\n".repeat(FUNCTION_LINES_MAX);
    assert_eq!(count(&format!("match x {{ {rows} }}")), 0);
    assert_eq!(count(&format!("match x {{ {rows} B => if b {{ c() }} }}")), 1);

    assert_eq!(count("if a && b && (c || d) {}"), 0);
    assert_eq!(count("if a && b && !(c || d || e) {}"), 1);
    assert_eq!(count("let found = all.any(|it| a && b && c && d && e);"), 1);
}

#[test]
fn on_a_clock_that_is_stopped() {
    let bad = "fn a() { tokio::time::pause(); }\n#[cfg(test)]\nmod tests {}";
    assert_eq!(stopped_clocks("x", &code_of(bad)).len(), 1);
    let good = "fn a() {}\n#[cfg(test)]\nmod tests { fn b() { tokio::time::pause(); } }";
    assert_eq!(stopped_clocks("x", &code_of(good)), Vec::<String>::new());
}

#[test]
fn on_what_is_left_for_later() {
    for bad in [
        "fn a() { todo!() }",
        "fn a() { unimplemented!() }",
        "#[test]\n#[ignore = \"later\"]\nfn a() {}",
        "#[allow(dead_code)]\nfn a() {}",
        "#![expect(\n    unused\n)]",
    ] {
        assert_eq!(unfinished("x", bad).len(), 1, "{bad}");
    }
    let good = "#[allow(dead_code, reason = \"each binary uses a part\")]\n// todo!()\nlet x = \"#[ignore]\";\n#[ignore = \"a process of its own\"]\nasync fn child() {}";
    assert_eq!(unfinished("x", good), Vec::<String>::new());
    let live = "#[test]\n#[ignore = \"needs real services\"]\nfn a() {}";
    assert_eq!(unfinished("fencing/tests/ironic_live.rs", live), Vec::<String>::new());
    assert_eq!(unfinished("fencing/src/ipmi/live.rs", live).len(), 1, "it is no test of the testbed's");
}

#[test]
fn on_a_long_file_a_registry_and_a_foreign_note() {
    assert!(too_long("x", &"\n".repeat(LINES_MAX + 1)).is_some());
    assert!(too_long("x", &"\n".repeat(LINES_MAX)).is_none());
    assert_eq!(registries("x", concat!("see https://crates", ".io/crates/x")).len(), 1);
    assert_eq!(registries("x", "see the registry").len(), 0);
    assert_eq!(foreign_notes("x", concat!("as measured (facts", "/lab.md, section 2)")).len(), 1);
    assert_eq!(foreign_notes("x", "see artifacts/lab.md").len(), 0);
}

#[test]
fn on_the_name_of_a_page() {
    for bad in ["docs/TESTING.md", "docs/local_disks.md", "docs/Readme.md", "docs/a b.md", "docs/a--b.md"] {
        assert!(misnamed(bad).is_some(), "{bad}");
    }
    for good in ["README.md", "CONTRIBUTING.md", "docs/README.md", "docs/devices/ipmi-2.md"] {
        assert_eq!(misnamed(good), None);
    }
}

#[test]
fn on_a_commit_id_in_a_page() {
    let found = commit_ids("docs/a.md", "Text.\nSince `f055d52`, it works.");
    assert_eq!(found, ["docs/a.md:2: f055d52 is a commit id: name the release by its version"]);
    assert_eq!(commit_ids("docs/a.md", "```\n```\n## From 1a15dda9c.").len(), 1);
    let good =
        "defaced 1048576 550e8400-e29b-41d4-a716-44665544000a 6001405a1b2c3d4e\n  ```\nid 1a15dda\n  ```";
    assert_eq!(commit_ids("docs/a.md", good), Vec::<String>::new());

    let both = "0.1 is f055d52, and 0.2 is 1a15dda.";
    assert_eq!(commit_ids("docs/upgrading.md", both), Vec::<String>::new());
    assert_eq!(commit_ids("docs/upgrading.md", &format!("{both}\nFrom f055d52")).len(), 1);
}

#[test]
fn on_an_issue_number_in_a_page() {
    for bad in ["See issue 43.", "Issues 7 and 8", "fixed (#43)", "Issue #43: text"] {
        assert_eq!(issue_numbers("x", bad).len(), 1, "{bad}");
    }
    let good = "## 1. Start\n[step](#1-start), [a](b.md#2), issues 90-day keys, reissue 3\n```\nport #1\n```";
    assert_eq!(issue_numbers("x", good), Vec::<String>::new());
}

#[test]
fn and_tests_are_found_however_their_module_is_declared() {
    for tests in ["#[cfg(test)]\nmod tests { b }", "#[cfg(test)]\n#[allow(c)]\npub(crate) mod tests { b }"] {
        assert_eq!(before_tests(&format!("a;\n{tests}")), "a;\n");
    }
    for code in ["#[cfg(test)]\nmod tests;\nfn a() {}", "#[cfg(test)]\nfn mode() {}"] {
        assert_eq!(before_tests(code), code);
    }
}

#[test]
fn and_strings_and_comments_are_no_code() {
    let text = "a \"b \\\" c\" d // e\nf r#\"g \" h\"# i '\"' j /* k\n */ l 'm";
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    assert_eq!(Vec::from_iter(bare(text).lines().map(words)), ["a d", "f i j", "l 'm"]);
    assert_eq!(bare("/// µ\nfn a() {}").trim_start(), "fn a() {}");
}

#[test]
fn on_a_serialized_name_that_changes() {
    let source = |name: &str, variant: &str| {
        let derive = "#[derive(Serialize)] #[serde(tag = \"do\", rename_all = \"snake_case\")]";
        pinned::types(&format!("{derive} enum {name} {{ {variant} }} struct Private {{ a: u8 }}")).unwrap()
    };
    let old = source("Command", "ByHand { who: u8 }");
    assert_eq!(old.iter().map(Pin::line).collect::<Vec<_>>(), ["type Command: by_hand by_hand.who tag=do"]);
    let lost = |name, variant| pinned::lost(&old, &source(name, variant)).len();
    assert_eq!(lost("Command", "Manual { who: u8 }"), 1);
    assert_eq!(lost("Command", "ByHand { user: u8 }"), 1);
    assert_eq!(lost("Command", "ByHand { who: u8 }, Added"), 0);
    assert_eq!(lost("Entry", "#[serde(rename = \"by_hand\")] Manual { who: u8 }"), 0);

    let metric = |row: &str| pinned::metrics(row).collect::<Vec<_>>();
    let old = metric("- `ha_a{node,reason}`: Text.");
    assert_eq!(old, [Pin::parse("metric ha_a: node reason").unwrap()]);
    assert_eq!(pinned::lost(&old, &metric("- `ha_b{node,reason}`: Text.")), old);
    assert_eq!(pinned::lost(&old, &metric("- `ha_a{node}`: Text.")), old);
}

#[test]
fn on_a_metaphor_in_a_name() {
    for bad in ["struct PlanWishes;", "fn tell_all() {}", "const BY_HAND: u8 = 1;"] {
        assert_eq!(metaphors("x", bad).len(), 1, "{bad}");
    }
    assert_eq!(metaphors("x", "fn hand_over(history: Handle) { extend(HandsOver) }"), Vec::<String>::new());
}
