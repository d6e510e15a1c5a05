//! Checks that a resource is set up so that its primary acknowledges no write that the peer lacks, unless the leader allows it.
//!
//! The options are read from the kernel, because a file may not be applied yet. The handler is looked up as the kernel's call would do it.

use super::Version;
use super::status::Resource;
use crate::config::{Config, SYSTEM_FILE};
use crate::node::file::text;
use crate::node::program::{self, LOCAL_MAX, is_executable};
use std::path::{Path, PathBuf};
use vocabulary::{DrbdResource, ReplicaDisk};

/// The program through which the kernel calls all handlers.
const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// The `PATH` of a handler (`conn_khelper` in `drbd_nl.c`).
pub(crate) const HANDLER_PATH: [&str; 4] = ["/sbin", "/usr/sbin", "/bin", "/usr/bin"];
const HANDLER_ARGUMENTS: &str = "drbd fence-peer";

/// What is wrong with the settings, with the next step. `config_file` is the holder's.
pub(crate) fn fault(
    name: &DrbdResource,
    resource: &Resource,
    config_file: &Path,
) -> Result<Option<String>, String> {
    let options = program::run("drbdsetup", ["show", name.as_str()], LOCAL_MAX)?;
    let handler = handler_command(name)?;
    let are_handlers_off = text(HELPER_PARAMETER).is_ok_and(|helper| helper == "disabled");

    let fault = if let Some(fault) = peer_fault(resource) {
        Some(fault)
    } else if are_handlers_off {
        Some("calls no handler; remove `usermode_helper=disabled` from the module's options".to_owned())
    } else {
        let has_disks = resource.worst_disk() != ReplicaDisk::Diskless;
        option_fault(&options, has_disks, Version::read()?)
            .map(|fault| format!("{fault}, and run `drbdadm adjust {name}`"))
            .or_else(|| handler_fault(&handler, config_file, is_executable))
    };
    Ok(fault.map(|fault| format!("DRBD resource {name} {fault}")))
}

/// The program through which the kernel calls handlers. `None` unless it is `drbdadm`, because what another does is unknown.
pub(crate) fn drbdadm_of_kernel() -> Option<PathBuf> {
    let helper = PathBuf::from(text(HELPER_PARAMETER).ok()?);
    (helper.file_name()? == "drbdadm").then_some(helper)
}

/// `config_file` is the holder's.
pub(crate) fn has_our_handler(name: &DrbdResource, config_file: &Path) -> bool {
    handler_command(name).is_ok_and(|it| handler_fault(&it, config_file, is_executable).is_none())
}

fn handler_command(name: &DrbdResource) -> Result<String, String> {
    program::run("drbdadm", ["--dry-run", "fence-peer", name.as_str()], LOCAL_MAX)
}

fn peer_fault(resource: &Resource) -> Option<String> {
    if resource.peers <= 1 {
        return None;
    }

    Some(match &resource.diskless_peer {
        Some(peer) => format!(
            "has the diskless tie-breaker {peer}, which is not supported; remove it and set `quorum off`, because the cluster's members decide who may write"
        ),
        None => format!(
            "has {} nodes; only two replicas are supported, without a diskless tie-breaker",
            resource.peers + 1
        ),
    })
}

/// `options` is the output of `drbdsetup show`, which leaves out defaults. In DRBD 8.4 `fencing` is an option of the disk, and gone with it.
fn option_fault(options: &str, has_disks: bool, version: Version) -> Option<String> {
    let value = |name: &str| {
        options.lines().find_map(|line| {
            let mut words = line.trim_end_matches(';').split_whitespace();
            (words.next() == Some(name)).then(|| words.next().unwrap_or_default())
        })
    };

    if let Some(protocol) = value("protocol").filter(|it| *it != "C") {
        return Some(format!(
            "uses protocol {protocol}, which acknowledges writes before the peer has stored them; set `protocol C`"
        ));
    }
    if value("allow-two-primaries").is_some_and(|it| it != "no") {
        return Some("allows two primaries; remove `allow-two-primaries`".to_owned());
    }
    if has_disks && value("fencing") != Some("resource-and-stonith") {
        return Some("writes on when it loses its peer; set `fencing resource-and-stonith`".to_owned());
    }

    // DRBD 8.4 has neither option. In DRBD 9, `auto-promote` is on by default.
    if version == Version::NineOrLater && value("auto-promote") != Some("no") {
        return Some(
            "is promoted by any program that opens it; set `auto-promote no` in its `options`".to_owned(),
        );
    }
    if value("quorum").is_some_and(|it| it != "off") {
        return Some(
            "needs a quorum, which one of two replicas may lack; set `quorum off` in its `options`"
                .to_owned(),
        );
    }
    None
}

/// `command` is what `drbdadm --dry-run fence-peer` prints: `/bin/sh -c HANDLER` with a backslash before each space, or nothing.
fn handler_fault(command: &str, config_file: &Path, exists: impl Fn(&Path) -> bool) -> Option<String> {
    let handler = command.lines().find_map(|line| line.strip_prefix("/bin/sh -c ")).unwrap_or_default();
    let words = shell_words(&handler.replace("\\ ", " "));

    // Joining an absolute path gives that path.
    let is_installed =
        |program: &str| HANDLER_PATH.iter().any(|directory| exists(&Path::new(directory).join(program)));
    let is_ours = |program: &str| Path::new(program).file_name().is_some_and(|it| it == "ha-agent");

    let file = match Vec::from_iter(words.iter().map(String::as_str))[..] {
        [program, ..] if !is_ours(program) || !is_installed(program) => None,
        [_, "drbd", "fence-peer"] => Some(SYSTEM_FILE),
        [_, "drbd", "fence-peer", "--config", file] => Some(file),
        _ => None,
    };

    let fault = match file {
        // The kernel starts a handler in the root directory.
        Some(file) if is_for_same_node(&Path::new("/").join(file), config_file) => return None,
        Some(file) => format!("has a handler that reads {file}, which is not this node's configuration"),
        None => "lacks the cluster's handler".to_owned(),
    };
    Some(format!("{fault}; set `fence-peer \"{}\"` in its `handlers`", right_handler(config_file)))
}

/// The words of a simple command, without their quotes and without redirections of its output. Empty if a quote is not closed,
/// because the shell then runs nothing.
fn shell_words(command: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (vec![], String::new(), None);
    for char in command.chars().chain([' ']) {
        match (quote, char) {
            (None, '\'' | '"') => quote = Some(char),
            (None, ' ' | '\t') => words.push(std::mem::take(&mut word)),
            (Some(open), _) if char == open => quote = None,
            (_, _) => word.push(char),
        }
    }

    if quote.is_some() {
        return vec![];
    }

    let has_second_command = |word: &str| word.replace(">&", ">").contains([';', '&', '|', '`', '(']);
    let (mut words, mut kept) = (words.into_iter().filter(|it| !it.is_empty()).peekable(), vec![]);
    while let Some(word) = words.next() {
        let is_redirection =
            word.trim_start_matches(['1', '2']).starts_with('>') && !has_second_command(&word);
        if !is_redirection {
            kept.push(word);
        } else if word.ends_with('>') {
            words.next_if(|file| !has_second_command(file));
        }
    }
    kept
}

/// Whether a handler that reads `file` asks the holder's cluster, in the name of the holder's node.
fn is_for_same_node(file: &Path, config_file: &Path) -> bool {
    // The holder reports an error in its own file by itself. A fault here would void the peer's copy for a typing error.
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if real(file) == real(config_file) {
        return true;
    }

    match (Config::read(file), Config::read(config_file)) {
        (Ok(other), Ok(own)) => other.node == own.node && other.key == own.key,
        (Ok(_), Err(_)) => true,
        (Err(_), _) => false,
    }
}

fn right_handler(config_file: &Path) -> String {
    let agent = std::env::current_exe().unwrap_or_else(|_| "/usr/bin/ha-agent".into());
    let handler = format!("{} {HANDLER_ARGUMENTS}", agent.display());
    if config_file == Path::new(SYSTEM_FILE) {
        return handler;
    }
    format!("{handler} --config {}", config_file.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::drbd::status::{OUTPUT_OF_9_2, Status};
    use proptest::prelude::*;

    #[test]
    fn a_third_node_is_refused_and_a_tie_breaker_by_its_name() {
        let fault = |lines: &str| {
            let status =
                Status::parse(&OUTPUT_OF_9_2.replace("exists -", &format!("{lines}exists -"))).unwrap();
            peer_fault(status.resource(&"orders".parse().unwrap()).unwrap())
        };
        let third = |disk: &str| {
            format!(
                "exists connection name:orders peer-node-id:2 conn-name:third connection:Connected role:Secondary\n\
                 exists peer-device name:orders peer-node-id:2 conn-name:third volume:0 replication:Established {disk}\n"
            )
        };

        assert_eq!(fault(""), None);
        let tie_breaker = fault(&third("peer-disk:Diskless peer-client:yes")).unwrap();
        assert!(tie_breaker.starts_with("has the diskless tie-breaker third,"), "{tie_breaker}");
        assert!(fault(&third("peer-disk:UpToDate peer-client:no")).unwrap().starts_with("has 3 nodes"));
    }

    #[test]
    fn only_protocol_c_with_fencing_and_one_primary_passes() {
        let show = |net: &str, disk: &str| {
            format!(
                "resource r0 {{\n    net {{\n        {net}\n    }}\n    disk {{\n        {disk}\n    }}\n}}\n"
            )
        };
        let fencing = "fencing         \tresource-and-stonith;";

        assert_eq!(option_fault(&show("", fencing), true, Version::Eight), None);
        assert_eq!(option_fault(&show("protocol\tC;", ""), false, Version::Eight), None);
        for (net, disk, expected) in [
            ("protocol        \tA;", fencing, "uses protocol A"),
            ("allow-two-primaries\tyes;", fencing, "two primaries"),
            ("allow-two-primaries;", fencing, "two primaries"),
            ("", "fencing\tresource-only;", "resource-and-stonith"),
            ("", "", "resource-and-stonith"),
        ] {
            assert!(
                option_fault(&show(net, disk), true, Version::Eight).unwrap().contains(expected),
                "{net} {disk}"
            );
        }
    }

    #[test]
    fn drbd_9_must_have_neither_auto_promote_nor_a_quorum() {
        let fault = |options: &str| {
            let net = "net {\n    fencing         \tresource-and-stonith;\n}";
            option_fault(
                &format!("resource \"r0\" {{\noptions {{\n{options}\n}}\n{net}\n}}\n"),
                true,
                Version::NineOrLater,
            )
        };
        let manual = "    auto-promote    \tno;";

        assert_eq!(fault(&format!("{manual}\n    on-no-quorum    \tio-error;")), None);
        for default in ["", "    auto-promote-timeout\t30; # 1/10 seconds"] {
            assert!(fault(default).unwrap().contains("set `auto-promote no`"));
        }
        for quorum in ["majority", "all", "2"] {
            assert!(
                fault(&format!("{manual}\n    quorum          \t{quorum};"))
                    .unwrap()
                    .contains("set `quorum off`")
            );
        }
    }

    fn fault_of(handler: &str, config_file: &Path) -> Option<String> {
        let exists =
            |path: &Path| ["/usr/bin/ha-agent", "/opt/ha-agent"].iter().any(|it| Path::new(it) == path);
        handler_fault(&format!("/bin/sh -c {}\n", handler.replace(' ', "\\ ")), config_file, exists)
    }

    #[test]
    fn the_handler_is_this_program_where_the_kernel_finds_it() {
        for right in [
            "ha-agent drbd fence-peer",
            "/opt/ha-agent drbd fence-peer --config '/etc/ha-agent/agent.toml'",
            "ha-agent  drbd fence-peer >> /var/log/fence 2>&1",
            "ha-agent drbd fence-peer > '/var/log/our fence'",
            "ha-agent drbd fence-peer >>/var/log/fence-$DRBD_RESOURCE",
        ] {
            assert_eq!(fault_of(right, Path::new(SYSTEM_FILE)), None, "{right}");
        }

        for wrong in [
            "/usr/lib/drbd/crm-fence-peer.sh",
            "/usr/local/bin/ha-agent drbd fence-peer",
            "ha-agent run",
            "ha-agent drbd fence-peers",
            "ha-agent drbd fence-peer --config",
            "ha-agent drbd fence-peer --help",
            "ha-agent drbd fence-peer >/dev/null; exit 4",
            "ha-agent drbd fence-peer >/dev/null||reboot",
            "ha-agent drbd fence-peer >$(reboot)",
            "ha-agent drbd fence-peer > /dev/null;true",
            "ha-agent drbd fence-peer 'unclosed",
            "exit 4",
            "",
        ] {
            let fault = fault_of(wrong, Path::new(SYSTEM_FILE)).unwrap();
            assert!(
                fault.starts_with("lacks the cluster's handler") && !fault.contains("--config"),
                "{wrong}"
            );
        }
    }

    #[test]
    fn the_handler_reads_a_file_of_this_node() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, node: &str, key_digit: &str| {
            let paths = "paths = [{ name = 'a', members = ['192.0.2.1:7301'] }]";
            let file = folder.path().join(name);
            std::fs::write(&file, format!("node = '{node}'\nkey = '{}'\n{paths}", key_digit.repeat(64)))
                .unwrap();
            file
        };
        let own = write("own", "n1", "1");
        let reading =
            |file: &Path| fault_of(&format!("ha-agent drbd fence-peer --config {}", file.display()), &own);

        assert_eq!([reading(&own), reading(&write("copy", "n1", "1"))], [None, None]);

        let remedy = format!("drbd fence-peer --config {}\"`", own.display());
        for wrong in [write("of-peer", "n2", "1"), write("old-key", "n1", "2"), folder.path().join("absent")]
        {
            assert!(reading(&wrong).unwrap().contains(&remedy), "{wrong:?}");
        }
        assert!(
            fault_of("ha-agent drbd fence-peer", &own).unwrap().contains("reads /etc/ha-agent/agent.toml")
        );
    }

    proptest! {
        #[test]
        fn no_redirection_or_quote_hides_a_second_command(rest in "( |>|>>|2>|>&|log|'|\"|é){0,6}") {
            let handler = format!("ha-agent drbd fence-peer {rest};true");
            prop_assert!(fault_of(&handler, Path::new(SYSTEM_FILE)).is_some());
        }
    }
}
