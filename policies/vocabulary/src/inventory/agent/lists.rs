//! Which fence agents and parameters a document may name. From the sources and metadata of ClusterLabs/fence-agents 4.12.1,
//! and of its main branch for the newer agents.
//!
//! `apply` reads these lists, so a new entry needs a new cluster level.

/// Agents that switch a machine's power and can read it back, without the `fence_` prefix.
pub const POWER_AGENTS: &str = "alom amt amt_ws apc apc_snmp bladecenter cdu cisco_ucs cyberpower_ssh docker drac drac5 \
    eaton_snmp eaton_ssh emerson eps epsr2 hds_cb hpblade ibmblade ibmz idrac ilo ilo2 ilo3 ilo3_ssh ilo4 ilo4_ssh ilo5 ilo5_ssh \
    ilo_moonshot ilo_mp ilo_ssh imm intelmodular ipdu ipmilan ipmilanplus ldom lindypdu lpar netio nutanix_ahv ovm \
    powerman pve raritan raritan_px3 redfish rhevm rsa rsb shelly_gen2 skalar tripplite_snmp vbox virsh vmware_rest \
    vmware_soap vmware_vcloud wti xenapi zvmip";

/// The power agents that members of cluster level 2 reject.
pub(super) const SINCE_LEVEL_3: &str = "eaton_ssh epsr2 nutanix_ahv ovm shelly_gen2";

/// Agents whose `get_power_status` reports "off" for a machine that is suspended, paused or in an unknown state.
pub(super) const SUSPENDED_READS_OFF: &str =
    "amt ibmz lpar nutanix_ahv ovm skalar vbox virsh vmware_rest vmware_soap vmware_vcloud";

/// Agents that disable a port of an Ethernet or Fibre Channel switch.
pub const PORT_AGENTS: &str = "brocade cisco_mds ifmib sanbox2";

/// Parameters that name no program, write no file, and do not change what "off" means.
pub(super) const PARAMETERS: &str = "api_path api_version auth boot_option cipher command_prompt connect_retries \
    connect_timeout disable_http_filter disable_ssl drac_version hmc_version host_os identity_file inet4_only inet6_only ip \
    ipmitool_timeout ipport lanplus load_on_activate login_timeout managed notls operation_timeout page plug power_timeout \
    power_wait privlvl pve_node pve_node_auto read_retries read_timeout redfish_uri ribcl_version session_url shell_timeout \
    snmp_auth_prot snmp_priv_prot snmp_sec_level snmp_version ssh ssl ssl_insecure ssl_secure suborg switch systems_uri target \
    tls1.0 tlscacert tlscert tlskey use_sudo username vmtype";

pub(super) const SECRETS: &str = "community hexadecimal_kg password snmp_priv_passwd";

/// Deprecated parameter names that Pacemaker configurations still use. Mapping each to its current name lets outlets be compared.
pub(super) const RENAMED: [(&str, &str); 7] = [
    ("cmd_prompt", "command_prompt"),
    ("ipaddr", "ip"),
    ("login", "username"),
    ("passwd", "password"),
    ("port", "plug"),
    ("secure", "ssh"),
    ("sudo", "use_sudo"),
];

pub(super) fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
