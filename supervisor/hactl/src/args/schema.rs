//! The type that each command prints with `-o json` and `-o yaml`. A test compares this list with `docs/CLI.md`.
//!
//! Scripts depend on these types, so each new command must declare its type, and removing a type must fail a test. API types are looked
//! up in the OpenAPI document, so they are known to exist.

use crate::args::Cli;
use clap::CommandFactory;
use serde_json::Value;
use std::path::Path;

enum OutputSchema {
    /// An API response, identified by its method and path in `/openapi.json`.
    Api(&'static str, &'static str),
    /// A type specific to `hactl`, with its description.
    Own(&'static str),
    /// No machine-readable output; describes what is printed instead.
    Text(&'static str),
}
use OutputSchema::{Api, Own, Text};

const COMMITTED: OutputSchema = Api("post", "/v1/arm");
const DESCRIBED: OutputSchema = Own("`Described`; with `--dry-run`, `DryRun`");

const VERBS: &[(&str, OutputSchema)] = &[
    ("apply", DESCRIBED),
    ("arm", COMMITTED),
    ("backup", Text("one line of text")),
    ("completion", Text("a shell script")),
    ("confirm-off", Api("post", "/v1/nodes/{name}/confirm-off")),
    ("console", Api("post", "/v1/console-link")),
    (
        "context list",
        Own(
            "`ContextDetail`, a list: `name`, `current`, `file`, `endpoints`, `ca`, `cert`, `key`, `token_file`",
        ),
    ),
    ("context show", Own("`ContextDetail`")),
    ("context use", Text("one line of text")),
    (
        "coverage",
        Own(
            "`Coverage`: `instances` (by name: `spare`, `lesser`, `moving` or `uncovered`), `losses` (by domain: `spares`, `gives_up`, `held`), `troubles` (failed provider checks, if any), `fences` (by node: fence checks with findings, if any), `needs_power_off` (by instance), `untold`; with `--losing` one of `losses`",
        ),
    ),
    (
        "debug bundle",
        Own("`BundleContents`: `file`, `bytes`, `parts` (`name`, `bytes`), `missing` (`name`, `why`)"),
    ),
    ("disarm", Api("post", "/v1/disarm")),
    ("events", Api("get", "/v1/events")),
    ("explain", Api("get", "/v1/explain/{target}")),
    ("export", Own("documents for `hactl apply`")),
    ("failover abort", Api("post", "/v1/failovers/{id}/abort")),
    ("failover approve", Api("post", "/v1/instances/{name}/approve")),
    ("failover cancel", Api("post", "/v1/failovers/{id}/cancel")),
    ("failover confirm", Api("post", "/v1/failovers/{id}/confirm")),
    ("failover list", Api("get", "/v1/failovers")),
    ("failover show", Api("get", "/v1/failovers/{id}")),
    ("fence", Api("post", "/v1/nodes/{name}/fence")),
    ("import", DESCRIBED),
    ("instance add", DESCRIBED),
    ("instance adopt", COMMITTED),
    ("instance backup", Api("post", "/v1/instances/{name}/backup")),
    ("instance cold-start", Text("its progress")),
    ("instance console", Text("the raw console output")),
    ("instance delete", Api("delete", "/v1/instances/{name}")),
    ("instance evacuate", Api("post", "/v1/instances/{name}/evacuate")),
    ("instance list", Api("get", "/v1/instances")),
    ("instance move", Api("post", "/v1/instances/{name}/move")),
    ("instance nmi", Api("post", "/v1/instances/{name}/nmi")),
    ("instance reboot", Api("post", "/v1/instances/{name}/start")),
    ("instance restore", Api("post", "/v1/instances/{name}/restore")),
    ("instance set", DESCRIBED),
    ("instance show", Api("get", "/v1/instances/{name}")),
    ("instance shutdown", Api("post", "/v1/instances/{name}/shutdown")),
    ("instance start", Api("post", "/v1/instances/{name}/start")),
    ("instance verify-disk", Api("post", "/v1/instances/{name}/verify-disk")),
    ("man", Text("nothing; it writes files")),
    ("member add", Api("post", "/v1/members")),
    ("member list", Api("get", "/v1/members")),
    ("member remove", Api("delete", "/v1/members/{id}")),
    ("member transfer", Own("`Transfer`, as in the request")),
    ("node add", Own("`Described`, and `join` as `node join-code` prints it (absent with `--no-agent`)")),
    ("node check", Api("get", "/v1/nodes/{name}/check")),
    ("node console", Text("the raw console output")),
    ("node cordon", Api("post", "/v1/nodes/{name}/cordon")),
    ("node delete", Api("delete", "/v1/nodes/{name}")),
    ("node drain", Api("post", "/v1/nodes/{name}/drain")),
    (
        "node join-code",
        Own(
            "`JoinCommand`: `node`, `command`, `expires`, `allow` (options for the services that exist, if any)",
        ),
    ),
    ("node list", Api("get", "/v1/nodes")),
    ("node maintenance", Api("post", "/v1/nodes/{name}/maintenance")),
    ("node nmi", Api("post", "/v1/nodes/{name}/nmi")),
    ("node offer-disk", Api("post", "/v1/nodes/{name}/offer-disk")),
    ("node power off", Api("post", "/v1/nodes/{name}/power")),
    ("node power on", Api("post", "/v1/nodes/{name}/power")),
    ("node power shutdown", Api("post", "/v1/nodes/{name}/shutdown")),
    ("node power status", Api("get", "/v1/nodes/{name}/power")),
    ("node release", Api("post", "/v1/nodes/{name}/release")),
    ("node rename", Api("post", "/v1/nodes/{name}/rename")),
    ("node set", DESCRIBED),
    ("node show", Api("get", "/v1/nodes/{name}")),
    ("node uncordon", Api("post", "/v1/nodes/{name}/cordon")),
    ("openstack drift", Api("get", "/v1/providers/{name}/inventory")),
    (
        "openstack import",
        Own("`ProviderInventory`; with `--apply`, `Described`; with `--document`, TOML for `hactl apply`"),
    ),
    ("operations", Api("get", "/v1/operations")),
    ("order cancel", COMMITTED),
    ("order list", Api("get", "/v1/orders")),
    ("policy delete", Api("delete", "/v1/policies/{name}")),
    ("policy edit", Api("put", "/v1/policies/{name}")),
    ("policy effective", Api("get", "/v1/instances/{name}/policy")),
    ("policy get", Api("get", "/v1/policies/{name}")),
    ("policy history", Api("get", "/v1/policies/{name}/history")),
    (
        "policy lint",
        Own(
            "`Unable`, a list: `policy`, `instance`, `check` (the feature and its provider), `why`; with a file, one line of text",
        ),
    ),
    ("policy list", Api("get", "/v1/policies")),
    (
        "policy plan",
        Own(
            "`Preview`: `version`, `new`, `changes` (`key`, `old`, `new`), `instances`, and `before` and `after` of what would change in `protected`, `verdicts`, `fences`, `covers`, `losses`; `unable` (features that the storage lacks, if any)",
        ),
    ),
    (
        "policy replay",
        Own(
            "`Replayed`: `candidate`, `missing`, `failover_takes`, and `replay` with `members`, `in_force`, `candidate`, `differences`, `downtime_ms`, `notes`",
        ),
    ),
    ("policy rollback", Api("put", "/v1/policies/{name}")),
    ("policy set", Api("put", "/v1/policies/{name}")),
    ("provider delete", Api("delete", "/v1/providers/{name}")),
    ("provider list", Api("get", "/v1/providers")),
    ("spare add", Api("post", "/v1/apply")),
    ("spare drill", Api("post", "/v1/nodes/{name}/drill")),
    ("spare list", Api("get", "/v1/spares")),
    ("spare release", Api("post", "/v1/nodes/{name}/release")),
    ("spare remove", Api("delete", "/v1/nodes/{name}")),
    ("status", Api("get", "/v1/status")),
    ("user add", Api("post", "/v1/users")),
    ("user list", Api("get", "/v1/users")),
    ("user remove", COMMITTED),
    ("user revoke", COMMITTED),
    ("user set", COMMITTED),
    ("verify", Api("get", "/v1/verify")),
    ("watch", Text("a full-screen view")),
    ("webhook remove", COMMITTED),
    ("webhook set", COMMITTED),
    ("webhook show", Api("get", "/v1/webhook")),
    ("webhook test", Own("`WebhookTested`, a list")),
];

/// Returns the leaf subcommands with their paths.
pub(crate) fn leaves() -> Vec<(String, clap::Command)> {
    fn below(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        for verb in command.get_subcommands() {
            let path = format!("{path} {}", verb.get_name()).trim_start().to_owned();
            match verb.has_subcommands() {
                true => below(verb, &path, found),
                false => found.push((path, verb.clone())),
            }
        }
    }
    let mut found = vec![];
    below(&Cli::command(), "", &mut found);
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    found
}

/// Returns the name in `/openapi.json` of the type of the 200 response.
fn type_of(api: &Value, method: &str, path: &str) -> String {
    let response = &api["paths"][path][method]["responses"]["200"]["content"]["application/json"]["schema"];
    let name = |schema: &Value| {
        let reference = schema["$ref"].as_str().unwrap_or_else(|| panic!("{method} {path}: {response}"));
        reference.rsplit('/').next().unwrap_or_default().to_owned()
    };
    match response["type"].as_str() {
        Some("array") => format!("`{}`, a list", name(&response["items"])),
        Some(_) | None => format!("`{}`", name(response)),
    }
}

fn table() -> String {
    let api = serde_json::to_value(supervisor::api::description()).unwrap();
    let mut text = "| verb | prints |\n| --- | --- |\n".to_owned();
    for (verb, prints) in VERBS {
        let prints = match prints {
            Api(method, path) => type_of(&api, method, path),
            Own(what) => (*what).to_owned(),
            Text(what) => format!("no JSON: {what}"),
        };
        text.push_str(&format!("| `{verb}` | {prints} |\n"));
    }
    text
}

#[test]
fn the_page_says_what_each_verb_prints() {
    let verbs: Vec<String> = leaves().into_iter().map(|(path, _)| path).collect();
    let named: Vec<&str> = VERBS.iter().map(|(verb, _)| *verb).collect();
    assert_eq!(verbs, named, "name each verb, in order, in VERBS");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/CLI.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (begin, end) = ("<!-- verbs: made by a test -->\n", "<!-- end of verbs -->");
    let (before, rest) = page.split_once(begin).unwrap();
    let (found, after) = rest.split_once(end).unwrap();
    let expected = table();
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, format!("{before}{begin}{expected}{end}{after}")).unwrap();
        return;
    }
    assert_eq!(found, expected, "run with UPDATE_EXPECT=1 and read the difference");
}

#[test]
fn every_verb_has_a_manual_page_and_is_completed() {
    let dir = tempfile::tempdir().unwrap();
    clap_mangen::generate_to(Cli::command(), dir.path()).unwrap();
    for (path, verb) in leaves() {
        let args: Vec<_> = format!("hactl {path} --").split(' ').map(Into::into).collect();
        let at = args.len() - 1;
        let offered =
            clap_complete::engine::complete(&mut crate::args::complete::command(), args, at, None).unwrap();
        let page = dir.path().join(format!("hactl-{}.1", path.replace(' ', "-")));
        let text =
            std::fs::read_to_string(&page).unwrap_or_else(|error| panic!("{}: {error}", page.display()));
        assert!(text.contains("Example"), "{path}");
        for option in verb.get_arguments().filter_map(clap::Arg::get_long) {
            assert!(text.contains(&option.replace('-', "\\-")), "{path}: --{option} is not in its page");
            assert!(
                offered.iter().any(|it| *it.get_value() == *format!("--{option}")),
                "{path}: --{option} is not completed"
            );
        }
    }
}
