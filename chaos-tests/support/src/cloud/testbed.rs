//! Where the testbed of `chaos-tests/system/openstack` is: for the live tests of all crates.

use std::path::PathBuf;
use std::process::Command;
use vocabulary::{CloudAccess, CloudInterface, CloudUser};

/// Keystone's port; those of the others are in `common.sh`.
pub const KEYSTONE: u16 = 500;

/// Every port is the base and a constant.
pub fn port(offset: u16) -> u16 {
    std::env::var("OPENSTACK_PORT_BASE").map_or(17000, |text| text.parse::<u16>().unwrap()) + offset
}

pub fn address(offset: u16) -> String {
    format!("127.0.0.1:{}", port(offset))
}

/// The user `failover`, whose password is [`PASSWORD`].
pub fn access() -> CloudAccess {
    let user = CloudUser::Password {
        name: "failover".to_owned(),
        domain: "default".to_owned(),
        project: "service".to_owned(),
        project_domain: "default".to_owned(),
    };
    let keystone = format!("http://{}/v3", address(KEYSTONE));
    CloudAccess { keystone, ca: None, region: None, interface: CloudInterface::Public, user }
}

pub const PASSWORD: &str = "secret";

/// Does something at a BMC, behind Ironic's back, and returns what that says: `bmc ipmi 1 freeze`.
pub fn bmc(words: &[&str]) -> String {
    let program = crate::in_repository("chaos-tests/system/openstack/bmc");
    let output = Command::new(program).args(words).output().unwrap();
    assert!(output.status.success(), "bmc {words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Its data and logs.
pub fn work() -> PathBuf {
    let default = || crate::in_repository("target/openstack");
    std::env::var_os("OPENSTACK_WORK").map_or_else(default, PathBuf::from)
}
