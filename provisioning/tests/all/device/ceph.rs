//! Stands in for `ha-ceph`: a shell script that prints prepared observations. `make test-ceph` tests the real program.

use super::{Device, DeviceKind, Script};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) const NODE: &str = "10.0.2.11";
/// A fenced node that has lost its entry.
pub(crate) const UNLISTED: &str = "10.0.2.21";

const BEGIN: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit 1
read -r request
printf '%s\n' "$request" >>told
printf '%s' "$*" >environment
op=${request#*'"op":"'}; op=${op%%'"'*}
change=${request#*'"change":{"'}; change=${change%%'"'*}
token=${request##*'"token":'}; token=${token%%\}*}
obey() { sed "s/\"TOKEN\"/$token/" "$change" >"$1"; }
accept() { echo '"accepted"'; }
refuse() { echo "{\"failed\":{\"refused\":$1}}"; }
"#;

/// What `ha-ceph` prints before any change, with `changes` (JSON pointer and value). The node is listed, but no barrier has passed.
pub(crate) fn observation(changes: &[(&str, Value)]) -> String {
    let mut seen = json!({
        "client": { "socket": "10.0.2.9:0", "nonce": 1 },
        "blocklist": [{ "address": { "ip": NODE, "until": "2036", "is_fence": true } }],
        "addresses": {},
        "image": { "features": 61, "watchers": [], "lock_owner": null, "snapshots": ["ha-b1"] },
        "record": {},
    });
    for (pointer, value) in changes {
        *seen.pointer_mut(pointer).unwrap() = value.clone();
    }
    json!({ "observed": seen }).to_string()
}

/// The device of this script; without one, no monitor answers.
pub(super) fn device(script: Option<Script>) -> Device {
    let programs = TempDir::new().unwrap();
    let unlisted = ("/blocklist", json!([]));
    let barrier = json!({ "token": "TOKEN", "entries": { NODE: "2036" }, "placement_groups": 8 });
    let files = [
        ("state", observation(&[])),
        ("revoke", observation(&[("/record", json!({ "barrier": barrier }))])),
        (
            "attach",
            observation(&[unlisted.clone(), ("/record", json!({ "token": "TOKEN", "holder": [NODE] }))]),
        ),
        ("unblock", observation(&[unlisted, ("/addresses", json!({ NODE: { "unblocked": "TOKEN" } }))])),
        (
            "block",
            observation(&[
                ("/blocklist/0/address/ip", json!(UNLISTED)),
                ("/addresses", json!({ UNLISTED: { "put_back": "TOKEN" } })),
            ]),
        ),
        ("snapshot", observation(&[("/image/snapshots", json!(["ha-f7", "ha-b7"]))])),
        ("restore", observation(&[("/record", json!({ "restored": "ha-b1" }))])),
        ("source", [BEGIN, &behavior(script)].concat()),
    ];
    for (name, text) in files {
        fs::write(programs.path().join(name), text).unwrap();
    }
    // Linux runs no file that is open for writing, and a child that another test forks meanwhile would inherit ours.
    assert!(
        Command::new("install")
            .args(["source", "ha-ceph"])
            .current_dir(&programs)
            .status()
            .unwrap()
            .success()
    );
    let (url, programs) = (String::new(), Some(programs));
    Device { face: DeviceKind::Ceph, url, seen: Arc::default(), task: None, _port: None, programs }
}

fn behavior(script: Option<Script>) -> String {
    let case = |look: &str, act: &str| format!("if [ $op = act ]; then {act}; else {look}; cat state; fi\n");
    let Some(script) = script else { return r#"echo '{"failed":{"unreachable":"timed out"}}'"#.to_owned() };
    match script {
        Script::Obey => case(":", "obey state; accept"),
        Script::SeenToken(newest) => {
            let old = format!(r#"'{{"token_too_old":{{"ours":'$token',"newest":{}}}}}'"#, newest.0);
            case(
                ":",
                &format!("if [ $token -lt {} ]; then refuse {old}; else obey state; accept; fi", newest.0),
            )
        }
        Script::HangOnChange => case(":", "sleep 3600"),
        Script::HangOnLook => case("sleep 3600", ":"),
        Script::ObeyAndDropTheConnection => case(":", "obey state; kill -9 $$"),
        Script::Lie => case(":", "accept"),
        Script::ObeyAfterLooks(looks) => case(
            &format!(
                "if [ -f late ]; then echo >>waited; [ $(wc -l <waited) -le {looks} ] || cp late state; fi"
            ),
            "obey late; accept",
        ),
        Script::Answer(403) => case(":", r#"refuse '{"not_admitted":"no"}'"#),
        Script::Answer(_) => case(":", r#"echo '{"failed":{"unknown":"broken"}}'"#),
        Script::Garbage => "echo neither yes nor no".to_owned(),
        Script::Complains => r#"echo "$request" >&2; exit 1"#.to_owned(),
        other => unreachable!("{other:?}"),
    }
}
