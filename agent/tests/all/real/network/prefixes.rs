//! `ha-agent forget` gives each address its prefix, for another cluster manager.

use super::{V4, V6, lan};
use crate::real::isolation::assert_fails;
use ha_agent::hold::network::restore_prefix;

#[test]
fn an_address_gets_its_prefix_in_place_of_the_holders_form() {
    lan(|[node, ..]| {
        for cidr in [V4, V6] {
            let placed = node.take(cidr, "");
            node.run(|| restore_prefix(&placed).and_then(|()| restore_prefix(&placed))).unwrap();

            let shown = node.sh(&format!("ip -oneline address show to {}", placed.address.address.ip));
            assert!(shown.contains(cidr) && shown.lines().count() == 1, "{shown}");
        }
    });
}

#[test]
fn an_address_that_an_interruption_has_lost_is_put_back_unless_another_machine_has_it() {
    lan(|[node, other, _]| {
        let placed = node.take(V6, "");
        node.sh("ip address delete 2001:db8::50/128 dev eth0");

        let taken = other.take(V6, "");
        assert_fails(node.run(|| restore_prefix(&placed)), "is in use by");
        assert!(!node.sh("ip address").contains("2001:db8::50"));

        other.give_up(&taken);
        node.run(|| restore_prefix(&placed)).unwrap();
        assert!(node.sh("ip address").contains(V6));
    });
}
