//! Checks the rules of this repository that a reviewer easily misses: dependencies, layers, pinned names and forbidden constructs.
//! Each check is a function of text, with a test in `self_tests.rs` that shows it failing.
#![cfg(test)]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod audited;
mod conventions;
mod dependencies;
mod imports;
mod layers;
mod mutation;
mod pages;
mod pinned;
mod planted;
mod purity;
mod repository;
mod self_tests;
mod sleeps;
mod source;
mod texts;
mod wording;

use pinned::Pin;
use std::collections::BTreeMap;

/// The crates that decide.
const PURE: [&str; 4] = ["policies/src", "policies/vocabulary/src", "agent/holder/src", "agent/lease/src"];

#[test]
fn crates_have_only_the_allowed_dependencies() {
    none(repository::ending("Cargo.toml").flat_map(|(path, text)| dependencies::forbidden(path, text)));
}

#[test]
fn layers_import_only_from_below() {
    none(layers::LAYERS.iter().flat_map(|(folder, order)| {
        let edges = imports::edges(folder, &Vec::from_iter(repository::below(folder)));
        assert!(!edges.is_empty(), "no import was found in {folder}");
        let cycles = if is_pure(folder) { layers::cycles(order, &edges) } else { vec![] };
        [layers::upward(order, &edges), cycles].concat()
    }));
}

#[test]
fn no_folder_has_too_many_modules() {
    let paths = repository::ending(".rs").map(|(path, _)| path);
    none(layers::crowded(paths.filter(|path| source::is_product(path) || is_of_rigs(path))).into_iter());
}

#[test]
fn methods_stand_beside_their_type() {
    let mut crates: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (path, text) in repository::ending(".rs").filter(|(path, _)| source::is_product(path)) {
        crates.entry(path.split("/src/").next()).or_default().push((path, text));
    }
    none(crates.values().flat_map(|files| layers::stray_methods(files)));
}

#[test]
fn only_apply_changes_the_state() {
    let product = repository::ending(".rs").filter(|(path, _)| source::is_product(path));
    none(product.flat_map(|(path, text)| mutation::reachable_mutators(path, text)));
}

#[test]
fn the_safety_core_is_easy_to_audit() {
    let mut findings = vec![];
    for module in audited::MODULES {
        let files =
            Vec::from_iter(repository::ending(".rs").filter(|(path, _)| audited::is_part_of(path, module)));
        assert!(!files.is_empty(), "{module} is missing: correct tidy's list of audited modules");
        findings.extend(files.into_iter().flat_map(|(path, text)| audited::hard_to_audit(path, text)));
    }
    none(findings.into_iter());
}

#[test]
fn the_decision_crates_are_pure() {
    let files = repository::code().filter(|(path, _)| is_pure(path));
    none(files.flat_map(|(path, code)| purity::impure(path, code)));
}

#[test]
fn decisions_ask_for_no_kind_of_provider() {
    let files = repository::code().filter(|(path, _)| path.starts_with("policies/src/"));
    none(files.flat_map(|(path, code)| purity::asks_for_provider_kind(path, code)));
}

#[test]
fn new_variants_make_the_compiler_ask() {
    let roots: Vec<_> = repository::ending("/lib.rs").filter(|(path, _)| is_pure(path)).collect();
    assert!(!roots.is_empty(), "no crate is in {PURE:?}");
    none(roots.into_iter().filter_map(|(path, text)| purity::wildcards_are_denied(path, text)));
}

fn is_of_rigs(path: &str) -> bool {
    path.starts_with("chaos-tests/demo/src/") || path.starts_with("chaos-tests/system/rigs/src/")
}

fn is_pure(path: &str) -> bool {
    PURE.iter().any(|folder| path.starts_with(folder))
}

#[test]
fn every_serialized_name_is_pinned() {
    const FILE: &str = "chaos-tests/system/released/pinned-names.txt";
    let sources = repository::ending(".rs").filter(|(path, _)| source::is_product(path));
    let mut found: Vec<Pin> = sources.flat_map(|(_, text)| pinned::types(text).unwrap()).collect();
    found.extend(pinned::metrics(repository::text("docs/reference/metrics.md")));
    found.sort();
    let golden = repository::text(FILE);
    let pinned: Vec<Pin> = golden.lines().filter_map(Pin::parse).collect();
    let lost = pinned::lost(&pinned, &found);
    none(lost.iter().map(|pin| format!("`{}` has lost a name: keep it with #[serde(rename)]", pin.line())));
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        let others = golden.lines().filter(|line| Pin::parse(line).is_none()).map(str::to_owned);
        let text: String = others.chain(found.iter().map(Pin::line)).map(|line| line + "\n").collect();
        std::fs::write(repository::root().join(FILE), text).unwrap();
    } else {
        let missing = found.iter().filter(|pin| !pinned.contains(pin));
        none(missing.map(|pin| format!("{FILE} lacks `{}`: run `make fix`", pin.line())));
    }
}

#[test]
fn every_reason_has_a_scenario() {
    /// Reasons that only earlier releases give. They are read from the log, and nothing waits for them.
    const ONLY_STORED: [&str; 1] = ["PartnerReturned"];

    let scenarios: Vec<&str> = repository::ending(".scn").map(|(_, text)| text).collect();
    let sources = repository::ending(".rs").filter(|(path, _)| is_pure(path) && source::is_product(path));
    let types: Vec<Pin> = sources.flat_map(|(_, text)| pinned::types(text).unwrap()).collect();
    none([("Waiting", "wait"), ("Rejected", "no"), ("Refusal", "end")].iter().flat_map(|(name, line)| {
        let mut variants = pinned::variants(&types, name);
        variants.retain(|variant| !ONLY_STORED.contains(&variant.as_str()));
        assert!(!variants.is_empty(), "no variant of {name} was found in policies/");
        purity::unshown(name, &variants, line, &scenarios)
    }));
}

#[test]
fn every_checker_has_a_planted_bug() {
    let bugs = Vec::from_iter(repository::below("chaos-tests/deterministic/planted").map(|(_, text)| text));
    let of_simulator = planted::of_simulator(repository::below("chaos-tests/deterministic/checkers/src"));
    let of_operator =
        planted::of_operator(repository::below("chaos-tests/deterministic/operator/src/checks"));
    assert!(!of_simulator.is_empty(), "no checker was found in chaos-tests/deterministic/checkers/src");
    let unproven =
        [planted::unproven(&of_simulator, false, &bugs), planted::unproven(&of_operator, true, &bugs)];
    none(unproven.into_iter().flatten());
}

#[test]
fn tests_wait_for_conditions() {
    none(repository::ending(".rs").flat_map(|(path, text)| sleeps::in_tests(path, text)));
}

#[test]
fn only_tests_and_the_simulator_stop_the_clock() {
    let product = repository::code().filter(|(path, _)| !path.starts_with("chaos-tests/"));
    none(product.flat_map(|(path, code)| conventions::stopped_clocks(path, code)));
}

#[test]
fn nothing_is_left_for_later_and_every_exception_has_a_reason() {
    none(repository::ending(".rs").flat_map(|(path, text)| conventions::unfinished(path, text)));
}

#[test]
fn no_name_is_a_metaphor() {
    let product = repository::code().filter(|(path, _)| source::is_product(path));
    none(product.flat_map(|(path, code)| conventions::metaphors(path, code)));
}

#[test]
fn text_for_people_has_no_banned_word() {
    let places = [
        "policies/scenarios/",
        "supervisor/hactl/src/",
        "supervisor/hactl/testdata/",
        "supervisor/console/",
        "docs/alerts.yml",
    ];
    for place in places {
        let mut files = repository::all().filter(|(path, _)| path.starts_with(place));
        assert!(
            files.any(|(path, text)| !wording::for_people(path, text).is_empty()),
            "no text was found in {place}"
        );
    }
    none(repository::all().flat_map(|(path, text)| wording::banned(path, text)));
}

#[test]
fn no_file_is_too_long() {
    none(repository::ending(".rs").filter_map(|(path, text)| conventions::too_long(path, text)));
}

#[test]
fn no_file_names_a_package_registry() {
    // Cargo writes where it has a crate from into its lock files.
    let written = repository::all().filter(|(path, _)| !path.ends_with(".lock"));
    none(written.flat_map(|(path, text)| texts::registries(path, text)));
}

#[test]
fn every_source_that_is_cited_can_be_opened() {
    none(repository::all().flat_map(|(path, text)| texts::foreign_notes(path, text)));
}

#[test]
fn pages_have_names_in_one_style() {
    none(repository::ending(".md").filter_map(|(path, _)| pages::misnamed(path)));
}

#[test]
fn pages_name_releases_by_version() {
    none(repository::ending(".md").flat_map(|(path, text)| pages::commit_ids(path, text)));
}

#[test]
fn pages_cite_no_issue() {
    none(repository::ending(".md").flat_map(|(path, text)| pages::issue_numbers(path, text)));
}

fn none(findings: impl Iterator<Item = String>) {
    let findings: Vec<String> = findings.collect();
    assert!(findings.is_empty(), "\n{}\n", findings.join("\n"));
}
