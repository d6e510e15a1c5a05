//! A provider whose settings only its own module understands, from `apply` to `export`.

use super::orders::raise;
use crate::daemon::*;
use crate::program::*;
use policies::ProviderCapability;

const KEY: &str = "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA==";

fn ceph() -> String {
    format!(
        "[[provider]]\nname = 'c'\nkind = 'ceph'\nmonitors = ['127.0.0.1:1']\npool = 'vols'\nuser = 'ha'\nsecrets.key = '{KEY}'\n"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generic_provider_is_validated_sealed_and_exported_as_it_was_written() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;
    for (from, to, why) in [
        ("'ceph'", "'cepf'", "unknown kind `cepf`; this member knows agent, boot, ceph"),
        ("pool", "pol", "unknown field `pol`"),
        ("secrets.key", "key", "unknown field `key`"),
        ("secrets.key", "secrets.password", "secrets.password is unknown"),
    ] {
        let (code, stdout, stderr) = apply(&daemon, &ceph().replace(from, to));
        assert!(code != 0 && stderr.contains(why) && !(stdout + &stderr).contains(KEY), "{why}: {stderr}");
    }
    let (code, _, stderr) = apply(&daemon, &format!("{}capabilities = ['ports']\n", ceph()));
    assert_eq!(code, 0, "{stderr}");
    let stored = daemon.store.read(|state| state.providers.values().next().unwrap().clone());
    assert!(stored.kind.has(ProviderCapability::Blocklist) && !stored.kind.has(ProviderCapability::Ports));
    assert!(!serde_json::to_string(&stored).unwrap().contains(KEY));

    let (_, exported, _) = run(&daemon, &["export", "provider"]);
    assert!(exported.contains("sealed:unchanged") && !exported.contains("capabilities"), "{exported}");
    for document in [exported, ceph()] {
        let (code, stdout, stderr) = apply(&daemon, &document);
        assert!(code == 0 && stdout.contains("unchanged"), "{stdout}{stderr}");
    }
    let (other, path) = (ceph().replace("vols", "other"), daemon.home.dir().join("other.toml"));
    std::fs::write(&path, &other).unwrap();
    let (_, stdout, stderr) = run(&daemon, &["apply", "-f", path.to_str().unwrap(), "--dry-run"]);
    assert!(stdout.contains("pool") && !stdout.contains("capabilities"), "{stdout}{stderr}");
    let (_, listed, _) = run(&daemon, &["provider", "list"]);
    assert!(listed.contains("ceph") && listed.contains("rbd://127.0.0.1"), "{listed}");

    assert_eq!(apply(&daemon, &other).0, 0);
    let (code, _, stderr) = apply(&daemon, &other.replace("'c'", "'twin'").replace(":1'", ":2'"));
    assert!(code == 1 && stderr.contains("the same storage as provider/c"), "{stderr}");
    let user = "node = [{ name = 'n1', storage_addresses = ['127.0.0.9'] }]\n\
                instance = [{ name = 'a', node = 'n1', volumes = [{ provider = 'c', volume = 'v' }] }]";
    let (code, _, stderr) = apply(&daemon, user);
    assert_eq!(code, 0, "{stderr}");
    let (code, _, stderr) = apply(&daemon, &ceph());
    assert!(code == 1 && stderr.contains("while a uses its volumes"), "{stderr}");
}
