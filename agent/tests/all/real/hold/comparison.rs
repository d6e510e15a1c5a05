//! The holder sums up a service's files, and finds what differs from such a manifest. One node plays both parts.

use super::rig::Rig;
use vocabulary::{ComparedPaths, ComparisonResult, ComparisonTask};

const SHOP: &str = "[Service]\nExecStart=sleep infinity\n";

#[test]
fn a_drop_in_and_a_changed_file_are_named_and_the_holders_own_files_are_not() {
    let Some((rig, service)) = Rig::with_files(&[("shop.service", SHOP)]) else { return };
    rig.node.run("mkdir /etc/shop; echo secret > /etc/shop/password; echo n1 > /etc/shop/host");
    rig.start_holder();
    rig.run_service(&service);

    let task = ComparisonTask {
        instance: service.instance.clone(),
        key: "key".to_owned(),
        units: service.units.clone(),
        mounts: vec![],
        paths: ComparedPaths {
            paths: ["/etc/shop".to_owned()].into(),
            except: ["/etc/shop/host".to_owned()].into(),
        },
        reference: None,
        accepted: vec![],
    };
    let ComparisonResult::Manifest(manifest) = rig.leader.compare(task.clone()) else {
        panic!("no manifest")
    };
    let items = Vec::from_iter(manifest.items.keys().filter(|it| !it.is_package()).map(|it| it.0.as_str()));
    let of_all_services = "/etc/systemd/system/service.d/test.conf";
    assert_eq!(items, ["/etc/shop/password", of_all_services, "/etc/systemd/system/shop.service"]);

    rig.hand_over(&service);
    rig.node.run(
        "echo other > /etc/shop/password; echo n2 > /etc/shop/host
         mkdir -p /etc/systemd/system/shop.service.d; echo '[Service]' > /etc/systemd/system/shop.service.d/override.conf",
    );
    let comparison = rig.leader.compare(ComparisonTask { reference: Some(manifest), ..task });
    let ComparisonResult::Differences { first, .. } = comparison else { panic!("no differences") };

    let items = Vec::from_iter(first.iter().map(|it| it.item.0.as_str()));
    assert_eq!(items, ["/etc/shop/password", "/etc/systemd/system/shop.service.d/override.conf"]);
}
