//! Shows that each check finds faults, and accepts what is right.

use super::page::Page;
use super::{Files, commands, documents, links, source};

const MAKEFILE: &str = "# note: no rule\ntest: unit ## All\n\techo other: done\nrig-%:\n";

fn block(language: &str, text: &str) -> Page {
    Page::parse("page.md", &format!("```{language}\n{text}\n```\n"))
}

fn typed(command: &str) -> String {
    commands::faults(&block("console", &format!("$ {command}")), MAKEFILE).concat()
}

fn mentioned(command: &str) -> String {
    commands::faults(&Page::parse("page.md", &format!("Run `{command}`.")), MAKEFILE).concat()
}

#[test]
fn right_commands_pass() {
    for command in [
        "hactl node maintenance on NODE --until TIME --reason 'a | b; #c' -o FORMAT   # hactl wrong",
        "hactl member add ID --member-addr HOST:PORT \\\n  --api-addr HOST:PORT --wait=TIME",
        "hactl export 2>/dev/null > inventory.toml",
        "hactl import x --default \"bmc.ca=$(cat 'a b')\"",
        "hactl VERB --help",
        "ha-agent join NODE --members IP:PORT --code CODE --allow-unit UNIT",
        "ha-agent join ... --allow-path /srv/orders",
        "sudo systemctl restart ha-agent",
        "ha-storage check && ha-storage",
        "ONLY=x make test rig-demo RUNS=3",
    ] {
        assert_eq!(typed(command), "");
    }
}

#[test]
fn wrong_commands_are_found_wherever_they_stand_in_a_line() {
    for (command, fault) in [
        ("hactl nodes", "unrecognized subcommand"),
        ("hactl arm", "required arguments"),
        ("hactl status --timeout soon", "invalid value"),
        ("hactl member remove ID --wrong", "--wrong"),
        ("hactl policy set NAME detection.wrong=1 --reason TEXT", "no key detection.wrong"),
        ("hactl arm --reason 'open", "quote"),
        ("cat x | sudo -u ha target/debug/hactl wrong", "wrong"),
        ("true && ssh node-1 'true; ha-supervisord wrong'", "wrong"),
        ("echo \"$(hactl wrong)\"", "wrong"),
        ("source <(hactl completion wrong)", "wrong"),
        ("hactl status \\\n --wrong", "--wrong"),
        ("ha-storage wrong", "wrong"),
        ("ha-agent check", "needs --config"),
        ("ha-agent join NODE --members IP:PORT --code CODE --wrong", "unexpected argument"),
        ("A=1 make other", "no target other"),
    ] {
        let found = typed(command);
        let why = found.strip_prefix("page.md:2: ").and_then(|it| it.split_once("`: "));
        assert!(why.is_some_and(|(_, why)| why.contains(fault)), "{command}: {found}");
    }
    for (language, text) in [("sh", "hactl arm"), ("console", "node-1# hactl arm"), ("text", "hactl wrong")] {
        assert_eq!(commands::faults(&block(language, text), MAKEFILE).len(), 1, "{text}");
    }
}

#[test]
fn a_mention_may_only_lack_arguments() {
    for command in [
        "hactl",
        "hactl node",
        "hactl arm --reason",
        "ha-agent",
        "ha-agent disk",
        "ha-agent gasp",
        "ha-agent join",
    ] {
        assert_eq!(mentioned(command), "");
    }
    for command in
        ["hactl node wrong", "hactl arm --wrong", "ha-agent wrong", "ha-agent disk wrong", "make wrong"]
    {
        assert_ne!(mentioned(command), "", "{command}");
    }
}

#[test]
fn a_block_of_an_unknown_kind_fails() {
    for page in [block("", "x"), block("bash", "x"), block("console", "x"), Page::parse("page.md", "    x\n")]
    {
        assert_eq!(page.unknown_blocks().len(), 1);
    }
    assert_eq!(block("console", "$ x").unknown_blocks().len(), 0);
}

#[test]
fn each_kind_of_document_is_validated() {
    let instance = "[[instance]]\nname = \"web\"\nnode = \"n1\"\n";
    let context = "endpoints = [\"https://192.0.2.1:7201\"]\nca = \"ca.pem\"\n";
    for (right, wrong, fault) in [
        (format!("{instance}policy = \"gold\""), format!("{instance}polcy = \"gold\""), "polcy"),
        (instance.to_owned(), format!("{instance}networks = [{{ vlan = 5000 }}]"), "out of range"),
        (
            instance.to_owned(),
            format!("{instance}boot = {{ provider = \"x\", image = \"y\" }}"),
            "no provider x",
        ),
        (format!("{context}token_file = \"t\""), format!("{context}token_fil = \"t\""), "token_fil"),
    ]
    .into_iter()
    .chain(
        [
            ("detection.suspect_after = \"1s\"", "detection.suspect_after = \"1ms\"", "suspect_after"),
            ("raft.heartbeat = \"50ms\"", "raft.heartbeat = \"1s\"", "three times"),
            ("interval = \"1s\"", "interval = \"1h\"", "is not between"),
            ("control_port = 1", "listen = \"192.0.2.1:7400\"", "certificate"),
            ("interval = \"1s\"", "[unknown]\nkey = 1", "no parser accepts"),
            ("interval = \"1s\"", "# nothing", "sets nothing"),
            ("interval = \"1s\"", "not toml", "TOML"),
        ]
        .map(|(right, wrong, fault)| (right.to_owned(), wrong.to_owned(), fault)),
    ) {
        assert_eq!(documents::faults(&[block("toml", &right)]).concat(), "");
        let found = documents::faults(&[block("toml", &wrong)]).concat();
        assert!(found.contains(fault), "{wrong}: {found}");
    }
    assert_eq!(documents::faults(&[block("json", "{\"a\": 1}\n{}"), block("json", "{\"a\": }")]).len(), 1);
}

fn files() -> Files {
    let target = "# A `b`, c\n## Twice\n## Twice\n```sh\n# Comment\n```\n";
    [("docs/a.md", "# Own\n"), ("docs/sub/b.md", target), ("x.png", "")]
        .map(|(a, b)| (a.into(), b.into()))
        .into()
}

#[test]
fn broken_links_are_found() {
    let broken = |text: &str| links::broken(&Page::parse("docs/a.md", text), &files()).len();
    let right = "[x](#own) [x](sub/b.md#a-b-c) [x](./sub/b.md#twice-1) [x](sub/) ![x](../x.png) [x](https://x.example) [no link]";
    assert_eq!(broken(right), 0);
    for wrong in [
        "[x](b.md)",
        "[x](#other)",
        "[x](sub/b.md#comment)",
        "[x](sub/b.md#twice-2)",
        "[x](../../x.png)",
        "[x](/x.png)",
        "[x](su)",
        "![x](x.png)",
        "<img src=\"x.png\">",
        "[x][undefined]",
        "| a |\n| --- |\n| [x](b.md) |",
    ] {
        assert_eq!(broken(wrong), 1, "{wrong}");
    }
}

#[test]
fn mentions_of_missing_pages_are_found() {
    let broken = |text| links::broken_mentions("x.rs", text, &files());
    assert_eq!(broken("docs/a.md. (docs/sub/b.md#twice) docs/sub https://x.example/docs/c.md").len(), 0);
    assert_eq!(broken("\n\"see docs/a.md#other\""), ["x.rs:2: docs/a.md#other: there is no such heading"]);
    assert_eq!(broken("file:///usr/share/doc/ha-agent/docs/c.md").len(), 1);
}

#[test]
fn events_are_read_from_the_source() {
    let code = "enum EventKind { SwitchedOn { node: NodeId, by: Actor }, Off {} }";
    let events = source::events(&syn::parse_file(code).unwrap().items);
    assert_eq!(format!("{events:?}"), r#"{"off": [], "switched_on": ["by", "node"]}"#);
}

#[test]
fn constants_are_evaluated_or_refused() {
    let number = |text| source::number(&syn::parse_str(text).unwrap());
    let found = ["16 << 10", "Millis::secs(2 * 3_0)", "Millis(5)", "OTHER", "1 + 1"].map(number);
    assert_eq!(found, [Some(16_384), Some(60_000), Some(5), None, None]);
}
