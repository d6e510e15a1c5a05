//! Validates how an instance's checks relate to its units and addresses. Each single check was validated when it was parsed.

use crate::apply::instance_key;
use crate::model::Rejected;
use crate::state::ClusterState;
use core::net::IpAddr;
use vocabulary::{CheckMethod, Instance, LevelRule, ServiceCheck, UnitName};

/// Maximum size of one instance's checks, as JSON. A spare gets the services of 200 instances twice, in one message of at most 1 MiB.
const CHECKS_BYTES_MAX: usize = 2 << 10;

pub(super) fn validate_checks(instance: &Instance) -> Result<(), String> {
    if let Some(unit) = instance.checks.keys().find(|unit| !instance.units.contains(unit)) {
        return Err(format!(
            "`checks` has a check for {unit}, which is not among its `units`; add the unit, or remove its check"
        ));
    }

    let checks = instance.all_checks();
    if !instance.is_held() && !checks.is_empty() {
        let why = "`check` needs `units`, `addresses` or `mounts`; without them, use the node's `probe.http`";
        return Err(why.to_owned());
    }

    // Without an address a check connects to 127.0.0.1, where it could send commands to ports that only the node's own users may reach.
    let sends = checks.iter().any(|(_, it)| matches!(it.method, CheckMethod::Expect { send: Some(_), .. }));
    if sends && instance.addresses.is_empty() {
        let why = "a check with `send` needs one of the instance's `addresses`; add one, or use a one-shot unit as the check";
        return Err(why.to_owned());
    }

    let mut named = checks.iter().filter_map(|(_, check)| check.address);
    if let Some(ip) = named.find(|ip| instance.addresses.iter().all(|it| it.address.ip != *ip)) {
        return Err(format!(
            "a check's `address` is {ip}, which is not among its `addresses`; name one of those"
        ));
    }

    let bytes = serde_json::to_vec(&(&instance.check, &instance.checks)).map_or(0, |json| json.len());
    if bytes > CHECKS_BYTES_MAX {
        return Err(format!(
            "its checks are too long ({bytes} bytes, limit {CHECKS_BYTES_MAX}); shorten their texts and URLs"
        ));
    }
    Ok(())
}

impl ClusterState {
    /// Refuses to remove an address that a check's URL still names. That check would restart a healthy service for ever.
    pub(super) fn check_urls_keep_addresses(&self, new: &Instance) -> Result<(), Rejected> {
        if !self.level.has(LevelRule::InventoryConflicts) {
            return Ok(());
        }

        let Some(old) = self.instances.get(&new.name) else { return Ok(()) };
        let has = |instance: &Instance, ip: IpAddr| instance.addresses.iter().any(|it| it.address.ip == ip);

        let mut named = new.check.iter().chain(new.checks.values()).filter_map(address_in_url);
        match named.find(|ip| has(&old.instance, *ip) && !has(new, *ip)) {
            Some(ip) => {
                let why = format!(
                    "the URL of its check names {ip}, which would be removed; change the check first"
                );
                Err(Rejected::BadValue { what: instance_key(&new.name), why })
            }
            None => Ok(()),
        }
    }
}

fn address_in_url(check: &ServiceCheck) -> Option<IpAddr> {
    let CheckMethod::Http(url) = &check.method else { return None };
    url.parts().host().parse().ok()
}

/// The units that are both part of the service and a check of it. Each run of such a check would start a part of the service.
pub(super) fn units_used_as_checks(instance: &Instance) -> impl Iterator<Item = &UnitName> {
    let checks = instance.check.iter().chain(instance.checks.values());
    checks.filter_map(|check| check.unit()).filter(|unit| instance.units.contains(unit))
}

#[cfg(test)]
mod tests {
    use crate::apply::inventory::services::tests::{apply, describe};
    use crate::state::ClusterState;
    use vocabulary::Level;

    const ADDRESS: &str = "addresses = [{ address = '192.0.2.50/24' }]";

    fn shop(keys: &str) -> String {
        format!(
            "node = [{{ name = 'n1' }}]\n[[instance]]\nname = 'shop'\nnode = 'n1'\nunits = ['db.service', 'web.service']\n{keys}"
        )
    }

    fn cluster(level: Level) -> ClusterState {
        ClusterState { level, ..ClusterState::default() }
    }

    #[test]
    fn a_check_fits_the_units_and_addresses() {
        let sends = "{ tcp = 11211, send = 'version', expect = 'VERSION' }";
        let long = format!("{{ tcp = 1, send = \"{0}\", expect = \"{0}\" }}", "x".repeat(512));
        for (keys, why) in [
            ("checks.'mail.service'.tcp = 25".to_owned(), "mail.service, which is not among its `units`"),
            ("check = 'db.service'".to_owned(), "db.service is both"),
            ("checks.'web.service' = 'db.service'".to_owned(), "db.service is both"),
            (format!("check = {sends}"), "`send` needs"),
            (format!("checks.'db.service' = {sends}"), "`send` needs"),
            (format!("{ADDRESS}\ncheck = {long}\nchecks.'db.service' = {long}"), "limit 2048"),
        ] {
            let refusal = apply(&mut cluster(Level::INSPECTIONS), describe(&shop(&keys))).unwrap_err();
            assert!(refusal.contains(why), "{why}: {refusal}");
        }

        for keys in [
            "checks = { 'db.service'.mariadb = 3306, 'web.service' = 'web-check.service' }".to_owned(),
            "check = { tcp = 25, expect = '220' }".to_owned(),
            format!("{ADDRESS}\ncheck = {long}"),
        ] {
            apply(&mut cluster(Level::INSPECTIONS), describe(&shop(&keys))).unwrap();
        }
    }

    #[test]
    fn an_address_stays_while_a_check_names_it() {
        let (mut state, check) = (cluster(Level::INSPECTIONS), "check.http = 'http://192.0.2.50/'");
        apply(&mut state, describe(&shop(&format!("{ADDRESS}\n{check}")))).unwrap();

        let refusal = apply(&mut state, describe(&shop(check))).unwrap_err();
        assert!(refusal.contains("change the check first"), "{refusal}");
        apply(&mut state, describe(&shop("check.http = 'http://shop/'"))).unwrap();
    }

    #[test]
    fn what_level_3_has_stored_blocks_no_other_change() {
        let mut state = cluster(Level::SERVICES);
        apply(&mut state, describe(&shop("check = 'db.service'"))).unwrap();

        state.level = Level::INSPECTIONS;
        apply(&mut state, describe(&shop("check = 'db.service'\nlabels.team = 'a'"))).unwrap();
    }
}
