//! Keeps the storage logins that a spare has checked from the tenant whose instance it takes.
//!
//! A tenant may be root on its node, and can then read the holder's memory, where even a freed login stays. So the process is replaced.

use super::log_line;
use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use vocabulary::{HolderOrder, InstanceId, Service, VolumeSource};

/// The instances whose logins this process may have asked for as a spare.
#[derive(Default)]
pub(super) struct ForeignLogins(BTreeSet<InstanceId>);

impl ForeignLogins {
    /// Notes the order. True if it assigns a tenant's instance, and the process may know the login of another.
    pub(super) fn must_forget(&mut self, order: &HolderOrder) -> bool {
        match order {
            HolderOrder::Release { prepare, .. } => {
                self.0.extend(prepare.iter().filter(|it| has_login(it)).map(|it| it.instance.clone()));
                false
            }
            HolderOrder::Hold(assignment) if assignment.has_tenant => {
                std::mem::take(&mut self.0).iter().any(|it| *it != assignment.service.instance)
            }
            HolderOrder::Hold(_) | HolderOrder::Wait { .. } => false,
        }
    }
}

fn has_login(service: &Service) -> bool {
    service.mounts.iter().any(|it| it.source == VolumeSource::Provider)
}

/// Returns only if it fails.
pub(super) fn restart_process() {
    log_line(format_args!("restarting, to forget the logins of other instances"));

    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    let error = std::process::Command::new("/proc/self/exe").arg0(name).args(args).exec();
    log_line(format_args!("cannot restart: {error}; run `systemctl restart ha-agent-hold`"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn service(name: &str) -> Value {
        let mount = json!({ "mount": { "volume": name, "path": "/srv/a" }, "provider": "ceph", "source": "provider" });
        json!({ "instance": name, "mounts": [mount], "addresses": [], "units": [], "owners": {} })
    }

    #[test]
    fn a_spare_forgets_other_logins_before_it_holds_a_tenants_instance() {
        let order = |value: Value| serde_json::from_value::<HolderOrder>(value).unwrap();
        let spare = order(json!({ "release": { "prepare": [service("db")] } }));

        for (held, has_tenant, expected) in
            [("db", true, false), ("blog", true, true), ("blog", false, false)]
        {
            let hold =
                order(json!({ "hold": { "epoch": 1, "service": service(held), "has_tenant": has_tenant } }));
            let mut logins = ForeignLogins::default();
            assert!(!logins.must_forget(&hold) && !logins.must_forget(&spare));
            assert_eq!(logins.must_forget(&hold), expected);
        }
    }
}
