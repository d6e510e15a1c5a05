//! The commands that we send to Ceph's monitors.

use crate::rados::Cluster;
use nix::errno::Errno;
use provisioning::ceph::blocklist::{Blocklist, ClientAddress};
use provisioning::ceph::protocol::Failure;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use vocabulary::Refusal;

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct PoolLayout {
    pool_id: i64,
    pub(crate) pool_name: String,
    pub(crate) pg_num: u32,
    /// The pool that takes this pool's writes, or -1.
    write_tier: i64,
}

fn unreadable(what: &str, error: &serde_json::Error) -> Failure {
    Failure::Unknown(format!("cannot parse {what}: {error}; report this with the output of `ceph versions`"))
}

fn query<T: DeserializeOwned>(cluster: &Cluster, what: &str, command: &Value) -> Result<T, Failure> {
    let output = cluster.command(command).map_err(cluster.cannot(&format!("read {what}")))?;
    serde_json::from_slice(&output).map_err(|error| unreadable(what, &error))
}

pub(crate) fn blocklist(cluster: &Cluster) -> Result<Blocklist, Failure> {
    let output = cluster.command(&json!({"prefix": "osd blocklist ls", "format": "json"}));
    let output = output.map_err(cluster.cannot("read the blocklist"))?;
    Blocklist::parse(&output, jiff::Timestamp::now()).map_err(|error| unreadable("the blocklist", &error))
}

pub(crate) fn block(cluster: &Cluster, clients: &[ClientAddress], seconds: i64) -> Result<(), Failure> {
    // The monitors ignore an expiry that is written as an integer.
    let add = |it: &ClientAddress| json!({"prefix": "osd blocklist", "blocklistop": "add", "addr": it.to_string(), "expire": seconds as f64});
    send_all(cluster, clients.iter().map(add))
}

pub(crate) fn unblock(cluster: &Cluster, clients: &[ClientAddress]) -> Result<(), Failure> {
    let remove =
        |it: &ClientAddress| json!({"prefix": "osd blocklist", "blocklistop": "rm", "addr": it.to_string()});
    send_all(cluster, clients.iter().map(remove))
}

/// Sends the commands at once, because the monitors commit only about one new map a second.
fn send_all(cluster: &Cluster, commands: impl Iterator<Item = Value>) -> Result<(), Failure> {
    let results = std::thread::scope(|scope| {
        let threads = Vec::from_iter(commands.map(|it| scope.spawn(move || cluster.command(&it))));
        Vec::from_iter(threads.into_iter().map(|it| it.join().unwrap_or(Err(Errno::EIO))))
    });
    let failure =
        results.iter().find_map(|it| it.as_ref().err().copied().map(cluster.cannot("change the blocklist")));
    match failure {
        None => Ok(()),
        Some(failure) if results.iter().all(Result::is_err) => Err(failure),
        Some(failure) => Err(after_change(failure)),
    }
}

/// Once something has changed, a failure no longer means that nothing happened.
pub(crate) fn after_change(failure: Failure) -> Failure {
    Failure::Unknown(match failure {
        Failure::Refused(refusal) => refusal.to_string(),
        Failure::Unreachable(reason) | Failure::NoImage(reason) | Failure::Unknown(reason) => reason,
    })
}

/// Blocks nobody: the monitors check the right first, and only then find that `none` is no address.
pub(crate) fn check_blocklist_right(cluster: &Cluster) -> Result<(), Failure> {
    for verb in ["add", "rm"] {
        match cluster.command(&json!({"prefix": "osd blocklist", "blocklistop": verb, "addr": "none"})) {
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(errno) => return Err(cluster.cannot(&format!("run `osd blocklist {verb}`"))(errno)),
        }
    }
    Ok(())
}

/// The layouts of the pools with these ids.
pub(crate) fn pools(cluster: &Cluster, ids: [i64; 2]) -> Result<Vec<PoolLayout>, Failure> {
    let command = json!({"prefix": "osd pool ls", "detail": "detail", "format": "json"});
    let mut pools: Vec<PoolLayout> = query(cluster, "the list of pools", &command)?;
    pools.retain(|it| ids.contains(&it.pool_id));
    let unusable = |reason| Err(Failure::Refused(Refusal::DeviceRefused(reason)));
    if let Some(id) = ids.iter().find(|id| pools.iter().all(|it| it.pool_id != **id)) {
        return unusable(format!("the image's pool {id} does not exist; see `rbd info`"));
    }
    match pools.iter().find(|it| it.write_tier >= 0) {
        Some(pool) => unusable(format!(
            "pool {} has a cache tier, which the write barrier does not cover; remove the tier",
            pool.pool_name.escape_debug()
        )),
        None => Ok(pools),
    }
}

/// The placement group of an object, such as `1.3f`.
pub(crate) fn placement_group(cluster: &Cluster, pool: &str, object: &str) -> Result<String, Failure> {
    #[derive(Deserialize)]
    struct Placement {
        pgid: String,
    }
    let command = json!({"prefix": "osd map", "pool": pool, "object": object, "format": "json"});
    query(cluster, "an object's placement", &command).map(|it: Placement| it.pgid)
}
