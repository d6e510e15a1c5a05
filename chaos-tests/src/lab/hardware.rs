//! A lab before it has members: switch, storage and machines.
//!
//! Why it exists: the members come before the instances or in them, and all else is the same. What it never does: talk to a member.

use super::fabric::{Card, Fabric};
use super::guest::{self, Files, Guest};
use super::storage::Storage;
use super::{Layout, MACHINES, VLAN_TENANT, at, disks};
use crate::demo::process::Starter;
use crate::demo::{DemoError, Home};
use crate::rack::description::MachineDescription;
use crate::rack::{Binaries, BmcKind, Description, Fault, Rack, RackSpec};
use policies::causes;
use std::path::Path;

pub(super) struct Hardware {
    pub(super) layout: Layout,
    pub(super) starter: Starter,
    pub(super) machines: Vec<MachineDescription>,
    pub(super) rack: Rack,
    pub(super) fabric: Fabric,
    pub(super) storage: Storage,
    guest: Guest,
}

impl Hardware {
    /// The machines are off, and the volumes nobody's.
    pub(super) async fn build(
        home: &Home,
        layout: Layout,
        tell: &dyn Fn(&str),
    ) -> Result<Hardware, DemoError> {
        let ha_storage = home.program("ha-storage");
        if !ha_storage.exists() {
            return Err(DemoError::NotBuilt(ha_storage));
        }
        tell("the guests' system, from Debian's packages");
        let target = home.dir().parent().unwrap_or(home.dir());
        let guest = Guest::build(&target.join("guest"))?;
        tell("Open vSwitch, tgt");
        let starter = Starter::new(home.program("rack"))?;
        let fabric = Fabric::start(&starter, &home.room("fabric")?).await?;
        let storage = Storage::start(&starter, &home.room("storage")?, &ha_storage, layout).await?;
        tell("four machines with their BMCs");
        let rack_dir = home.room("rack")?;
        let description = describe(home.dir(), &rack_dir, layout)?;
        let machines = description.machines.clone();
        let binaries = Binaries { rack: home.program("rack"), agent: None };
        let rack = Rack::start(description, &rack_dir, binaries).await;
        let rack = rack.map_err(|error| DemoError::Unexpected(causes(&error)))?;
        Ok(Hardware { layout, starter, machines, rack, fabric, storage, guest })
    }

    /// Places the instances and powers their machines on, as somebody did by hand before there was a supervisor.
    /// A local disk gets `first_agent` instead of this build's.
    pub(super) async fn start_instances(
        &mut self,
        home: &Home,
        first_script: String,
        first_agent: Option<&Path>,
    ) -> Result<Files, DemoError> {
        let (agent, ram_disks) = (home.program("ha-agent"), home.room("disks")?);
        let install = |it| {
            disks::setup::install(
                home.dir(),
                it,
                first_agent.unwrap_or(&agent),
                &self.machines,
                &self.storage.file(2),
            )
        };
        let mut more = self.layout.local_disks.map(install).transpose()?.unwrap_or_default();
        more.push(("start".to_owned(), first_script.into_bytes()));
        let files = Files::serve(&self.guest, &self.machines, &agent, &ram_disks, more, self.layout).await?;
        self.fabric.serve_dhcp(&self.starter, &self.guest.busybox(), &Files::url("start")).await?;
        for (number, machine) in (1..=self.layout.instances).zip(&self.machines) {
            self.storage.give(number, number).await?;
            self.fabric.open(&Card::Tenant.port(number), VLAN_TENANT).await?;
            self.rack.fault(&machine.name, Fault::PowerOn).await;
        }
        Ok(files)
    }
}

/// Machines with BMCs of OpenIPMI's, all off.
fn describe(lab: &Path, dir: &Path, layout: Layout) -> Result<Description, DemoError> {
    let policy = "quick".parse().map_err(DemoError::Name)?;
    let spec = RackSpec {
        machines: usize::from(MACHINES),
        spares: usize::from(MACHINES),
        address: at::SWITCH.into(),
        bmc: BmcKind::IpmiSim,
        suite: 3,
        ..RackSpec::new(policy, vec![])
    };
    let mut description = Description::draw(&spec).map_err(DemoError::Description)?;
    for (number, machine) in (1..=MACHINES).zip(&mut description.machines) {
        machine.bmc = at::bmc(number);
        machine.initiator = at::initiator(number);
        machine.emulator = guest::emulator(number);
        machine
            .emulator
            .extend(layout.local_disks.iter().flat_map(|it| disks::setup::emulator(lab, it.install, number)));
        machine.serial = Some(at::serial(number));
    }
    // `ipmi_sim` finds the rack by its file.
    description.write(dir).map_err(DemoError::Description)?;
    Ok(description)
}
