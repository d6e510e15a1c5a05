//! Sites of two or three nodes, each of which has room for up to four services.

use super::{SiteKind, service};
use crate::{Dice, SiteInventory, name};
use policies::*;

const SERVICES: [&str; 5] = ["db", "mail", "web", "dns", "queue"];

pub(super) fn inventory(revokes: bool, dice: &mut Dice) -> SiteInventory {
    // The first node is always shared. Room is short in about half of the sites.
    let mut rooms = vec![dice.between(2, 4)];
    rooms.extend((1..dice.between(2, 3)).map(|_| *dice.one_of(&[1, 2, 3, 4, 4])));
    let places = place_services(&rooms, dice);

    let mut text = "[[provider]]\nname = 'array'\nkind = 'iscsi'\nurl = 'http://h'\ntoken = 't'\n\
                    [[provider]]\nname = 'nas'\nkind = 'shared'\n"
        .to_owned();
    text.extend(SERVICES.map(|it| format!("volumes.{it}.url = 'nfs://192.0.2.1/{it}'\n")));
    for (number, room) in rooms.iter().enumerate() {
        text += &SiteKind::Shared { revokes }.node(number);
        text += &format!("instances_max = {room}\n");
    }

    for (number, (name, place)) in SERVICES.iter().zip(&places).enumerate() {
        text +=
            &format!("[[instance]]\nname = '{name}'\nnode = 'n{place}'\npolicy = 'site'\ntenant = 'shop'\n");
        text += &service(number, name, if revokes { "array" } else { "nas" });
        if dice.chance(600) {
            text += &format!("home = 'n{place}'\n");
        }
        if number > 0 && places.first() != Some(place) && dice.chance(150) {
            text += "apart_from = ['db']\n";
        }
    }

    let mut documents: Documents =
        toml::from_str(&text).unwrap_or_else(|why| unreachable!("the site is valid: {why}"));
    let policy = policy(dice);
    for it in ["site", "unused"] {
        documents.policies.push(PolicyDocument { name: name(it), policy: policy.clone() });
    }
    SiteInventory { documents }
}

/// The node of each service.
fn place_services(rooms: &[u64], dice: &mut Dice) -> Vec<usize> {
    let mut places = vec![];
    for _ in 0..*dice.one_of(&[2, 3, 3, 4, 4, 5]) {
        let has_room =
            |(node, room): &(usize, &u64)| (places.iter().filter(|it| *it == node).count() as u64) < **room;
        let free = Vec::from_iter(rooms.iter().enumerate().filter(has_room).map(|(node, _)| node));

        let first = free.first().copied().filter(|_| dice.chance(400));
        places.extend(first.or_else(|| dice.pick(free)));
    }
    places
}

fn policy(dice: &mut Dice) -> Policy {
    let mut policy = dice.one_of(&Vec::from_iter(Policy::presets())).1.clone();
    policy.acting = Acting::default();
    policy.backups.kept = 3;
    policy.services.moves = dice.chance(700);
    policy.services.return_after = *dice.one_of(&[None, Some(Millis::secs(60)), Some(Millis::secs(600))]);
    policy
}
