//! The lists of a whole cloud, read at the same time.

use openstack::{Cloud, Settings, UnparsedEntry};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use test_support::cloud::fake_lists::{FakeCollections, NODE, VIF, uuid};
use test_support::cloud::{at, within};

fn cloud(address: SocketAddr) -> Cloud {
    Cloud::new(Settings { keystone: format!("http://{address}/keystone/v3"), ..at(address) }).unwrap()
}

#[tokio::test]
async fn a_whole_cloud_is_read_in_a_few_pages_whatever_the_number_of_its_nodes() {
    let mut lists = FakeCollections::default();
    (0..1000).for_each(|number| lists.node(number, (number % 2 == 0).then_some("http://images/web")));
    let (address, calls) = lists.serve(500).await;
    let read = cloud(address).baremetal().inventory(within(20)).await.unwrap();
    assert_eq!((read.nodes.len(), read.ports.len(), read.connectors.len()), (1000, 2000, 1000));
    assert_eq!((read.targets.len(), read.port_groups.len(), read.unparsed.len()), (500, 0, 0));
    // 2 pages of nodes, 4 of ports, 1 of port groups, 1 of targets, 2 of connectors.
    assert_eq!(calls.load(Ordering::Relaxed), 10);
    let info = read.nodes[0].instance_info.as_ref().unwrap();
    assert_eq!(
        (info.image_source.as_deref(), info.display_name.as_deref()),
        (Some("http://images/web"), Some("web-0"))
    );
    assert_eq!(read.ports[1].vif(), Some(uuid(VIF, 0).as_str()));
    assert_eq!(read.ports[0].vif(), None);
}

#[tokio::test]
async fn one_odd_entry_hides_no_other_and_is_reported() {
    let mut lists = FakeCollections::default();
    (0..3).for_each(|number| lists.node(number, Some("http://images/web")));
    lists.of("targets", 1)["volume_id"] = json!("a volume of somebody's own storage");
    lists.of("nodes", 2)["provision_state"] = json!(7);
    let (address, _) = lists.clone().serve(2).await;
    let read = cloud(address).baremetal().inventory(within(20)).await.unwrap();
    assert_eq!((read.nodes.len(), read.targets.len()), (2, 2));
    let UnparsedEntry { kind, uuid: id, node, reason } = &read.unparsed[1];
    assert_eq!(
        (*kind, id.as_deref(), node.as_deref()),
        ("volume target", Some(uuid(6, 1).as_str()), Some(uuid(NODE, 1).as_str()))
    );
    assert!(reason.contains("is not a valid volume id"), "{reason}");
    assert_eq!(read.unparsed[0].kind, "node");
    // A page whose last entry has no id is none that a next one could follow.
    lists.of("nodes", 1)["uuid"] = Value::Null;
    let (address, _) = lists.serve(2).await;
    let error = cloud(address).baremetal().inventory(within(20)).await.unwrap_err();
    assert!(error.to_string().contains("an entry of the list has no uuid"), "{error}");
}

#[tokio::test]
async fn trunks_are_read_where_there_are_any() {
    let mut lists = FakeCollections::default();
    let (address, _) = lists.clone().serve(500).await;
    assert_eq!(cloud(address).network().trunks(within(20)).await.unwrap(), []);
    for number in 0..3 {
        let sub_port =
            json!({ "port_id": uuid(VIF, 100 + number), "segmentation_id": 10, "segmentation_type": "vlan" });
        lists.put(
            "trunks",
            json!({ "id": uuid(8, number), "port_id": uuid(VIF, number), "sub_ports": [sub_port] }),
        );
    }
    let (address, _) = lists.serve(2).await;
    let trunks = cloud(address).network().trunks(within(20)).await.unwrap();
    assert_eq!((trunks.len(), trunks[2].sub_ports[0].segmentation_id), (3, Some(10)));
}

#[tokio::test]
async fn an_entry_that_comes_twice_is_taken_once_and_a_list_without_end_is_ended() {
    let mut lists = FakeCollections::default();
    (0..3).for_each(|number| lists.node(number, None));
    let again = lists.of("nodes", 1).clone();
    lists.put("nodes", again);
    let (address, _) = lists.clone().serve(500).await;
    assert_eq!(cloud(address).baremetal().inventory(within(20)).await.unwrap().nodes.len(), 3);
    lists.node(3, None);
    let (address, _) = lists.serve(1).await;
    let error = cloud(address).baremetal().inventory(within(20)).await.unwrap_err();
    assert!(error.to_string().contains("has no new entries"), "{error}");
}
