//! A power-off that was given up never arrives later (R5). For fence agents, `real/agents.rs` tests that.

use crate::contract::{CountingPermit, DeviceBehavior, Rig};
use crate::{PATIENCE, ipmi, ironic, redfish_bmc, within};
use fencing::ipmi::Firmware;
use fencing::ipmi::crypto::Suite;
use fencing::{PowerCommand, PowerDriver};
use test_support::outage::{OutagePermit, rows};

fn check(rig: &impl Rig) {
    rows(async |member| {
        let (driver, commands) = rig.device(DeviceBehavior::Obeys).await;
        let outage = OutagePermit::default();
        outage.lose(member, driver.act(PowerCommand::Off, &outage, within(PATIENCE))).await;
        // The device has dealt with whatever arrived before this.
        driver.look(within(PATIENCE)).await.unwrap();
        assert_eq!(commands(), [], "{member:?}");
        driver.act(PowerCommand::Off, &CountingPermit::endless(), within(PATIENCE)).await.unwrap();
        assert!(commands().contains(&PowerCommand::Off), "{member:?}");
    });
}

#[test]
fn over_ipmi() {
    check(&ipmi::IpmiRig(Suite::Three, Firmware::Plain));
}

#[test]
fn over_redfish() {
    check(&redfish_bmc::Firmware::Plain);
}

#[test]
fn through_ironic() {
    check(&ironic::IronicRig);
}
