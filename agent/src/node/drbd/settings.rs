//! Checks that a resource is set up so that its primary acknowledges no write that the peer lacks, unless the leader allows it.
//!
//! The options are read from the kernel, because a file may not be applied yet. The handler is looked up as the kernel's call would do it.

use super::status::Resource;
use crate::node::file::text;
use crate::node::program::{self, LOCAL_MAX};
use std::path::Path;
use vocabulary::{DrbdResource, ReplicaDisk};

/// The program through which the kernel calls all handlers.
const HELPER_PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// The `PATH` of a handler (`conn_khelper` in `drbd_nl.c`).
const HANDLER_PATH: [&str; 4] = ["/sbin", "/usr/sbin", "/bin", "/usr/bin"];
const HANDLER_ARGUMENTS: &str = "drbd fence-peer";

/// What is wrong with the settings, with the next step.
pub(crate) fn fault(name: &DrbdResource, resource: &Resource) -> Result<Option<String>, String> {
    let options = program::run("drbdsetup", ["show", name.as_str()], LOCAL_MAX)?;
    let handler = program::run("drbdadm", ["--dry-run", "fence-peer", name.as_str()], LOCAL_MAX)?;
    let are_handlers_off = text(HELPER_PARAMETER).is_ok_and(|helper| helper == "disabled");

    let fault = if resource.peers > 1 {
        Some(format!("has {} replicas; only two are supported", resource.peers + 1))
    } else if are_handlers_off {
        Some("calls no handler; remove `usermode_helper=disabled` from the module's options".to_owned())
    } else {
        let has_disks = resource.worst_disk() != ReplicaDisk::Diskless;
        option_fault(&options, has_disks)
            .map(|fault| format!("{fault}, and run `drbdadm adjust {name}`"))
            .or_else(|| handler_fault(&handler, |program| program.exists()))
    };
    Ok(fault.map(|fault| format!("DRBD resource {name} {fault}")))
}

/// `options` is the output of `drbdsetup show`, which leaves out defaults. In DRBD 8.4 `fencing` is an option of the disk, and gone with it.
fn option_fault(options: &str, has_disks: bool) -> Option<String> {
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
    None
}

/// `command` is what `drbdadm --dry-run fence-peer` prints: `/bin/sh -c HANDLER` with a backslash before each space, or nothing.
fn handler_fault(command: &str, exists: impl Fn(&Path) -> bool) -> Option<String> {
    let handler = command.lines().find_map(|line| line.strip_prefix("/bin/sh -c ")).unwrap_or_default();
    let handler = handler.trim().replace("\\ ", " ");
    let (program, arguments) = handler.split_once(' ').unwrap_or_default();

    let is_ours = Path::new(program).file_name().is_some_and(|it| it == "ha-agent")
        && arguments.starts_with(HANDLER_ARGUMENTS);
    // Joining an absolute path gives that path.
    let is_installed = HANDLER_PATH.iter().any(|directory| exists(&Path::new(directory).join(program)));
    if is_ours && is_installed {
        return None;
    }

    let agent = std::env::current_exe().unwrap_or_else(|_| "/usr/bin/ha-agent".into());
    Some(format!(
        "lacks the cluster's handler; set `fence-peer \"{} {HANDLER_ARGUMENTS}\"` in its `handlers`",
        agent.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_protocol_c_with_fencing_and_one_primary_passes() {
        let show = |net: &str, disk: &str| {
            format!(
                "resource r0 {{\n    net {{\n        {net}\n    }}\n    disk {{\n        {disk}\n    }}\n}}\n"
            )
        };
        let fencing = "fencing         \tresource-and-stonith;";

        assert_eq!(option_fault(&show("", fencing), true), None);
        assert_eq!(option_fault(&show("protocol\tC;", ""), false), None);
        for (net, disk, expected) in [
            ("protocol        \tA;", fencing, "uses protocol A"),
            ("allow-two-primaries\tyes;", fencing, "two primaries"),
            ("allow-two-primaries;", fencing, "two primaries"),
            ("", "fencing\tresource-only;", "resource-and-stonith"),
            ("", "", "resource-and-stonith"),
        ] {
            assert!(option_fault(&show(net, disk), true).unwrap().contains(expected), "{net} {disk}");
        }
    }

    #[test]
    fn the_handler_is_this_program_where_the_kernel_finds_it() {
        let passes = |handler: &str| {
            let exists =
                |path: &Path| ["/usr/bin/ha-agent", "/opt/ha-agent"].iter().any(|it| Path::new(it) == path);
            handler_fault(&format!("/bin/sh -c {}\n", handler.replace(' ', "\\ ")), exists).is_none()
        };

        assert!(
            passes("ha-agent drbd fence-peer")
                && passes("/opt/ha-agent drbd fence-peer --config /etc/a.toml")
        );
        for wrong in [
            "/usr/lib/drbd/crm-fence-peer.sh",
            "/usr/local/bin/ha-agent drbd fence-peer",
            "ha-agent run",
            "exit 4",
            "",
        ] {
            assert!(!passes(wrong), "{wrong}");
        }
    }
}
