//! A lab before it has members: switch, storage and machines.
//!
//! Why it exists: the members come before the instances or in them, and all else is the same. What it never does: talk to a member.

pub(crate) mod fabric;
pub(crate) mod storage;

use super::guest::{self, BootFileServer};
use super::{Layout, MACHINES, VLAN_TENANT, at, disks};
use demo::harness::error::HarnessError;
use demo::harness::guest::GuestImage;
use demo::harness::process::ProcessSpawner;
use demo::harness::work_dir::WorkDir;
use demo::rack::description::MachineDescription;
use demo::rack::{Binaries, BmcKind, Description, Fault, Rack, RackSpec};
use fabric::{Fabric, NicRole};
use policies::causes;
use std::path::Path;
use storage::Storage;

pub(super) struct Hardware {
    pub(super) layout: Layout,
    pub(super) starter: ProcessSpawner,
    pub(super) machines: Vec<MachineDescription>,
    pub(super) rack: Rack,
    pub(super) fabric: Fabric,
    pub(super) storage: Storage,
    guest: GuestImage,
}

impl Hardware {
    /// The machines are off, and the volumes nobody's.
    pub(super) async fn build(
        home: &WorkDir,
        layout: Layout,
        print: &dyn Fn(&str),
    ) -> Result<Hardware, HarnessError> {
        let ha_storage = home.program("ha-storage");
        if !ha_storage.exists() {
            return Err(HarnessError::NotBuilt(ha_storage));
        }
        print("the guests' system, from Debian's packages");
        let target = home.dir().parent().unwrap_or(home.dir());
        let guest = GuestImage::build(&target.join("guest"))?;
        print("Open vSwitch, tgt");
        let starter = ProcessSpawner::new(home.program("rack"))?;
        let fabric = Fabric::start(&starter, &home.room("fabric")?).await?;
        let storage = Storage::start(&starter, &home.room("storage")?, &ha_storage, layout).await?;
        print("four machines with their BMCs");
        let rack_dir = home.room("rack")?;
        let description = describe(home.dir(), &rack_dir, layout)?;
        let machines = description.machines.clone();
        let binaries = Binaries { rack: home.program("rack"), agent: None };
        let rack = Rack::start(description, &rack_dir, binaries).await;
        let rack = rack.map_err(|error| HarnessError::Unexpected(causes(&error)))?;
        Ok(Hardware { layout, starter, machines, rack, fabric, storage, guest })
    }

    /// Places the instances and powers their machines on, as somebody did by hand before there was a supervisor.
    /// A local disk gets `first_agent` instead of this build's.
    pub(super) async fn start_instances(
        &mut self,
        home: &WorkDir,
        first_script: String,
        first_agent: Option<&Path>,
    ) -> Result<BootFileServer, HarnessError> {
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
        let files =
            BootFileServer::serve(&self.guest, &self.machines, &agent, &ram_disks, more, self.layout).await?;
        self.fabric.serve_dhcp(&self.starter, &self.guest.busybox(), &BootFileServer::url("start")).await?;
        for (number, machine) in (1..=self.layout.instances).zip(&self.machines) {
            self.storage.give(number, number).await?;
            self.fabric.open(&NicRole::Tenant.port(number), VLAN_TENANT).await?;
            self.rack.fault(&machine.name, Fault::PowerOn).await;
        }
        Ok(files)
    }
}

/// Machines with BMCs of OpenIPMI's, all off.
fn describe(lab: &Path, dir: &Path, layout: Layout) -> Result<Description, HarnessError> {
    let policy = "quick".parse().map_err(HarnessError::Name)?;
    let spec = RackSpec {
        machines: usize::from(MACHINES),
        spares: usize::from(MACHINES),
        address: at::SWITCH.into(),
        bmc: BmcKind::IpmiSim,
        suite: 3,
        ..RackSpec::new(policy, vec![])
    };
    let mut description = Description::draw(&spec).map_err(HarnessError::Description)?;
    for (number, machine) in (1..=MACHINES).zip(&mut description.machines) {
        machine.bmc = at::bmc(number);
        machine.initiator = at::initiator(number);
        let emulated = match layout.local_disks {
            Some(local) => disks::setup::machine(lab, local.install, number),
            None => guest::machine(number),
        };
        machine.emulator = emulated.command_line();
        machine.serial = Some(at::serial(number));
    }
    // `ipmi_sim` finds the rack by its file.
    description.write(dir).map_err(HarnessError::Description)?;
    Ok(description)
}
