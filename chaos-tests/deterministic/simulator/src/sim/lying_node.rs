//! A tenant's node that lies with its own key, while another tenant's instance has to leave its node.

use super::fault::{Fault, NodeFault, NodeSelector, ServiceFault};
use super::script::Script;
use super::service_faults::instance_name;
use super::small_modes::FOR_EVER;
use super::world::WorldState;
use operator::Dice;
use policies::{Epoch, HolderStatus, LogIndex, ServiceState, SpareReadiness, Strays};

const VICTIM: u64 = 0;
const LIAR: u64 = 1;

/// Replaces the script's faults. The lies outlast the healing, so the victim must recover in spite of them.
pub(super) fn rewrite(script: &mut Script, dice: &mut Dice) {
    let at_home = |instance, fault| ServiceFault::Node(NodeSelector::Home(instance), fault);
    let departure = *dice.one_of(&[
        at_home(VICTIM, NodeFault::Hang(FOR_EVER)),
        at_home(VICTIM, NodeFault::Evacuate),
        ServiceFault::Move { instance: VICTIM, to: None },
    ]);
    let at = dice.between(6_000, 12_000);

    let mut faults = vec![(dice.between(0, 2_000), at_home(LIAR, NodeFault::Lies)), (at, departure)];
    if dice.chance(500) {
        faults.push((at, ServiceFault::UnseatLeaders { length: dice.between(200, 5_000) }));
    }
    script.site.has_tenants = true;
    script.faults = faults.into_iter().map(|(at, fault)| (at, Fault::Service(fault))).collect();
}

impl WorldState {
    /// Every report claims strays of the victim. Most also have a false holding.
    pub(super) fn falsify(&mut self, status: &mut HolderStatus) {
        let Some(victim) = self.checkers.scene.state.instances.get(&instance_name(VICTIM)) else { return };
        let (instance, epoch) = (victim.instance.clone(), victim.epoch);

        let strays = Strays { volumes: instance.volumes.iter().cloned().collect(), ..Strays::default() };
        status.strays.insert(instance.name.clone(), strays);
        status.prepared.insert(instance.name.clone(), SpareReadiness::default());
        status.inspected = Some(LogIndex(*self.dice.one_of(&[1, u64::MAX])));

        let Some(holding) = &mut status.holding else { return };
        match self.dice.between(0, 4) {
            0 => {
                holding.epoch = Epoch(999);
                status.signed.iter_mut().for_each(|it| it.epoch = holding.epoch);
            }
            1 => {
                (holding.instance, holding.epoch) = (instance.name.clone(), epoch);
                holding.state = ServiceState::Failed { why: "a lie".to_owned() };
            }
            2 => holding.volumes.extend(instance.volumes.iter().cloned()),
            3 => holding.addresses.extend(instance.addresses.iter().map(|it| it.address.ip)),
            _ => {}
        }
    }
}
