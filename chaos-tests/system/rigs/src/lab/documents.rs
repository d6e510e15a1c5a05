//! The lab's input to `hactl apply`: an inventory as an operator would write it.
//!
//! What it never does: read or write a file.

use super::disks::Install;
use super::guest::BootFileServer;
use super::{INSTANCES, Layout, MACHINES, VLAN_PARK, VLAN_TENANT, at, disks};
use demo::rack::description::MachineDescription;
use std::fmt::Write;

/// The kernel's check of its timer counts ticks while it spins, and panics on an emulated processor that is kept waiting
/// meanwhile: hence `no_timer_check` (the kernel's kernel-parameters.txt).
pub(super) const KERNEL_ARGS: &str = "console=ttyS0 quiet panic=0 no_timer_check";

/// Where the boot service is; `{boot}` in its addresses.
pub(super) fn first_script_url() -> String {
    format!("http://{}:{}/boot/start/pxe", at::member_infra(1), at::BOOT)
}

/// Providers, nodes and instances, as TOML.
pub(super) fn inventory(machines: &[MachineDescription], ca: &str, token: &str, layout: Layout) -> String {
    let mut text = providers(ca, token);
    text.extend(layout.local_disks.map(|disks| debian_image(disks.install)));
    for (number, machine) in (1..=MACHINES).zip(machines) {
        // Writing into a String cannot fail.
        write!(text, "{}", node(number, machine)).ok();
    }
    for number in 1..=layout.instances {
        write!(text, "{}", instance(number, layout, "quick")).ok();
    }
    text
}

/// Each member's boot service.
pub(super) fn boot_services() -> Vec<String> {
    (1..=3).map(|number| format!("http://{}:{}", at::member_infra(number), at::BOOT)).collect()
}

fn providers(ca: &str, token: &str) -> String {
    let mut text = format!(
        "[[provider]]\nname = \"switch\"\nkind = \"ovsdb\"\nurl = \"tcp://{}:{}\"\npark_vlan = {VLAN_PARK}\n\n\
         [[provider]]\nname = \"array\"\nkind = \"iscsi\"\nurl = \"https://{}:{}\"\nca = '''\n{ca}'''\n\
         token = \"{token}\"\n\n\
         [[provider]]\nname = \"pxe\"\nkind = \"boot\"\nurls = {:?}\n",
        at::SWITCH,
        at::OVSDB,
        at::STORAGE,
        at::HA_STORAGE,
        boot_services()
    );
    text += &image("standby", r"ha.standby BOOTIF=01-$\\{netX/mac:hexhyp\\}");
    for number in 1..=INSTANCES {
        let args = format!(
            "ha.instance={{instance}} ha.epoch={{epoch}} lab.initiator={{initiator}} lab.target={} lab.portal={} \
             lab.mac={} lab.address={}/24",
            at::target(number),
            at::STORAGE,
            at::instance_mac(number),
            at::instance(number)
        );
        text += &image(&format!("web-{number}"), &args);
    }
    text
}

/// What is booted: always the same system, which learns from its command line what it is.
fn image(name: &str, args: &str) -> String {
    let (kernel, base, lab, own) = (
        BootFileServer::url("vmlinuz"),
        BootFileServer::url("base.cpio"),
        BootFileServer::url("lab.cpio"),
        BootFileServer::url("{node}.cpio"),
    );
    format!(
        "[provider.images.{name}.linux]\nkernel = \"{kernel}\"\ninitrd = [\"{base}\", \"{lab}\", \"{own}\"]\n\
         args = \"{KERNEL_ARGS} {args}\"\n"
    )
}

/// web-2 where web-1 has a local disk: Debian with its root file system on iSCSI.
fn debian_image(install: Install) -> String {
    let (target, portal) = (at::target(2), at::STORAGE);
    // As dracut.cmdline(7) and open-iscsi's README.Debian describe it.
    let root = if install == Install::Rhel {
        format!(
            "ip=enp0s1:dhcp rd.iscsi.initiator={{initiator}} netroot=iscsi:{{node}}:secret-of-{{node}}@{portal}::3260:1:{target} \
             rd.lvm.lv=vg/root"
        )
    } else {
        format!(
            "ip=:::::enp0s1:dhcp iscsi_initiator={{initiator}} iscsi_target_name={target} iscsi_target_ip={portal} \
             iscsi_username={{node}} iscsi_password=secret-of-{{node}}"
        )
    };
    format!(
        "[provider.images.debian.linux]\nkernel = \"{}\"\ninitrd = [\"{}\"]\n\
         args = \"root=LABEL=root ro {KERNEL_ARGS} {} {root} systemd.setenv=node={{node}} systemd.setenv=epoch={{epoch}} \
         lab.epoch={{epoch}} lab.instance={{instance}}\"\n",
        BootFileServer::url("debian.vmlinuz"),
        BootFileServer::url("debian.initrd"),
        disks::setup::kernel_args(2),
    )
}

fn node(number: u8, machine: &MachineDescription) -> String {
    format!(
        "\n[[node]]\nname = \"{}\"\nidentity = {{ guid = \"{}\" }}\ndomains = {{ rack = \"r{number}\" }}\n\
         ports = [{{ provider = \"switch\", port = \"t{number}\" }}]\n\
         standby = {{ provider = \"pxe\", image = \"standby\" }}\nboot_macs = [\"{}\"]\ninitiator = \"{}\"\n\
         probe = {{ icmp = \"{}\" }}\nagent_key = \"{}\"\n\
         [[node.fencing]]\ndriver = \"ipmi\"\naddress = \"{}\"\nuser = \"{}\"\npassword = \"{}\"\ncipher_suite = 3\n\
         boot_device = \"pxe\"\nconsole = true\n",
        machine.name,
        machine.guid,
        at::boot_mac(number),
        at::initiator(number),
        at::machine(number),
        machine.agent_key.0,
        machine.bmc,
        machine.user,
        machine.password.0
    )
}

pub(super) fn instance(number: u8, layout: Layout, policy: &str) -> String {
    let image = layout.local_disks.map_or_else(|| format!("web-{number}"), |_| "debian".to_owned());
    let from_network = format!(
        "volumes = [{{ provider = \"array\", volume = \"vol-{number}\" }}]\n\
         boot = {{ provider = \"pxe\", image = \"{image}\" }}\n"
    );
    format!(
        "\n[[instance]]\nname = \"web-{number}\"\nnode = \"node-{number}\"\npolicy = \"{policy}\"\n\
         networks = [{{ vlan = {VLAN_TENANT}, mac = \"{}\" }}]\n{}",
        at::instance_mac(number),
        if layout.local_disks.is_none() || number > 1 { from_network.as_str() } else { "" }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use demo::rack::{Description, RackSpec};
    use policies::Documents;

    #[test]
    fn the_inventory_is_what_the_supervisor_takes() {
        let spec = RackSpec {
            machines: usize::from(MACHINES),
            spares: usize::from(MACHINES),
            ..RackSpec::new("quick".parse().unwrap(), vec![])
        };
        let rack = Description::draw(&spec).unwrap();
        let text = inventory(&rack.machines, "certificate\n", "token", crate::lab::lab::OUTSIDE);
        let documents: Documents = toml::from_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!((documents.providers.len(), documents.nodes.len(), documents.instances.len()), (3, 4, 2));
    }
}
