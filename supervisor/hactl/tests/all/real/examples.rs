//! Applies the inventories in `docs/examples` to one member. No holder runs, so this shows that they are valid, not that they fail over.

use super::orders::raise;
use crate::daemon::*;
use crate::program::*;
use policies::{Documents, NodeId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn inventories() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/examples");
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "toml")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_example_is_accepted_and_exported_as_it_was_written() {
    let (_dir, daemon) = one_member().await;
    raise(&daemon).await;

    let inventories = inventories();
    assert!(inventories.len() >= 8, "{inventories:?}");
    let mut keys = 1..;
    for path in &inventories {
        let text = std::fs::read_to_string(path).unwrap();
        let written: Documents = toml::from_str(&text).unwrap();

        // The examples leave the nodes to `hactl node add` and `node share`. These have no address, so the member contacts nothing.
        let room = written.instances.len();
        let node = |(name, key): (&NodeId, u32)| {
            format!("[[node]]\nname = '{name}'\nagent_key = '{key:064x}'\ninstances_max = {room}\n")
        };
        let names = BTreeSet::from_iter(written.instances.iter().map(|it| &it.node));
        let nodes = String::from_iter(names.into_iter().zip(&mut keys).map(node));
        let (code, _, stderr) = apply(&daemon, &format!("{text}\n{nodes}"));
        assert_eq!(code, 0, "{}: {stderr}", path.display());

        let (_, exported, _) = run(&daemon, &["export", "provider", "instance"]);
        let exported: Documents = toml::from_str(&exported).unwrap();
        assert!(written.instances.iter().all(|it| exported.instances.contains(it)), "{}", path.display());
        assert!(written.providers.iter().all(|it| exported.providers.contains(it)), "{}", path.display());
    }
    daemon.end().await;
}
