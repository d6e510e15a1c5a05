//! Keeps the storage logins that a spare has checked from the tenant whose instance it takes.
//!
//! A tenant may be root on its node, and can then read the holder's memory, where even a freed login stays. So the process is replaced.

use super::log_line;
use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use vocabulary::{HolderOrder, InstanceId, Service, VolumeSource};

#[derive(Default)]
pub(super) struct ForeignLogins {
    /// The instances whose logins this process may have asked for as a spare.
    known: BTreeSet<InstanceId>,
    /// The instances with a tenant that were last assigned. All instances of one order have the same tenant.
    of_tenant: BTreeSet<InstanceId>,
}

impl ForeignLogins {
    /// Notes the order. True if it brings a tenant onto the node, and the process may know a login that the order does not give it.
    pub(super) fn must_forget(&mut self, order: &HolderOrder) -> bool {
        let of_tenant = order.assignments().filter(|it| it.has_tenant).map(|it| it.service.instance.clone());
        let of_tenant = BTreeSet::from_iter(of_tenant);
        let brings_tenant = !of_tenant.is_empty() && of_tenant.is_disjoint(&self.of_tenant);

        let is_given = |instance: &InstanceId| {
            of_tenant.contains(instance) || order.prepare().iter().any(|it| it.instance == *instance)
        };
        let must_forget = brings_tenant && !std::mem::take(&mut self.known).iter().all(is_given);

        self.known.extend(order.prepare().iter().filter(|it| has_login(it)).map(|it| it.instance.clone()));
        if !of_tenant.is_empty() || !order.has_wait() {
            self.of_tenant = of_tenant;
        }
        must_forget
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

    #[test]
    fn a_node_that_has_its_tenant_is_not_restarted_for_what_it_prepares() {
        let order = |prepare: &[Value]| {
            let hold = json!({ "hold": { "epoch": 1, "service": service("blog"), "has_tenant": true } });
            let order = json!({ "each": { "instances": { "blog": hold }, "prepare": prepare } });
            serde_json::from_value::<HolderOrder>(order).unwrap()
        };

        let mut logins = ForeignLogins::default();
        for order in [order(&[service("shop")]), order(&[service("shop")]), order(&[])] {
            assert!(!logins.must_forget(&order));
        }
    }
}
