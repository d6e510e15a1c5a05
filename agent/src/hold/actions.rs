//! Carries out one action of the holder on the machine. Each runs in a thread of its own, and may block.

mod fencing;
mod volumes;

use super::context::NodeContext;
use super::exchange::TaggedOrder;
use super::network::{self, Network, NetworkError, ProbeError};
use super::storage::{self, StorageTarget};
use super::system::systemd::SystemdError;
use super::system::{mounts, owners, space, systemd, unit_files, volume_users};
use super::{admission, check, log_line, run_dir, settings};
use crate::config::HoldConfig;
use holder::{Action, ActionError, ActionResult, Outcome, PlacedAddress, VolumeConnection};
use std::fmt::Display;
use std::sync::{Arc, Weak};
use vocabulary::{Address, Duty, HolderOrder, InstanceId, MountPath, Service, ServiceMount, UnitName};

pub(super) struct TaskContext {
    pub(super) node: Arc<NodeContext>,
    /// The instance that the action is for.
    pub(super) instance: InstanceId,
    pub(super) allowed: Option<Arc<HoldConfig>>,
    /// The order under which the action was decided.
    pub(super) order: Option<Arc<TaggedOrder>>,
    /// The action starts a unit whose last stop has failed.
    pub(super) follows_failed_stop: bool,
    /// Dangles once the holder no longer waits for the result.
    pub(super) is_wanted: Weak<()>,
}

impl TaskContext {
    fn order(&self) -> Option<&HolderOrder> {
        self.order.as_ref().map(|it| &it.content)
    }

    fn neighbours(&self) -> Vec<Service> {
        self.node.neighbours_of(&self.instance)
    }
}

type Performed = ActionResult<StorageTarget>;

fn node_fault(error: impl Display) -> ActionError {
    ActionError::Node(error.to_string())
}

fn done(result: Result<(), impl Display>) -> Performed {
    result.map(|()| Outcome::Done).map_err(node_fault)
}

pub(super) fn perform(
    action: Action<StorageTarget>,
    context: &TaskContext,
    report_progress: impl FnOnce(),
) -> Performed {
    let node = &*context.node;
    match action {
        Action::Admit(service) => done(admit(context, &service)),
        Action::LoadUnitFiles { service, unbound } => done(load_unit_files(context, &service, &unbound)),
        Action::Permit { units, mounts } => done(permit(node, &units, &mounts)),
        Action::Revoke(units) => {
            done(units.iter().try_for_each(|it| run_dir::revoke(&node.run_dir, it.as_str())))
        }
        Action::Clear => done(run_dir::clear_permits(&node.run_dir, &node.lock_held())),

        Action::LocateAddress { address, mounts } => {
            locate_address(node, &address, &mounts).map(Outcome::AddressLocated).map_err(node_fault)
        }
        Action::ProbeAddresses { addresses, ignored } => {
            match network::probe(&addresses, &ignored, report_progress) {
                Err(taken @ ProbeError::Taken { .. }) => Err(ActionError::AddressTaken(taken.to_string())),
                other => done(other),
            }
        }
        Action::AddAddress(placed) => done(network::ensure(&placed).map(|_| node.announcer.again(&placed))),
        Action::RemoveAddress(placed) => done(network::remove(&placed)),

        Action::LocateVolume { wanted, recorded, was_connected } => {
            volumes::locate(context, &wanted, recorded, was_connected)
        }
        Action::Connect { target, .. } => volumes::connect(&target),
        Action::Activate(wanted) => volumes::activate(context, &wanted.mount),
        Action::CheckFileSystem { mount, connection } => volumes::check(&mount, &connection),
        Action::Mount { mount, connection } => volumes::mount(node, &mount, &connection),
        Action::Unmount(path) => done(volumes::unmount(context, &path)),
        Action::Disconnect { path, target } => volumes::disconnect(context, &path, &target),
        Action::DescribeVolume { mount, connection } => Ok(Outcome::VolumeDescribed {
            wwid: storage::wwid(&connection.source),
            warnings: storage::warnings(&connection.source, &mount),
        }),

        Action::Reserve { target, key, confirmed_after, .. } => {
            fencing::reserve(context, &target, key, confirmed_after)
        }
        Action::WatchVolume { target, key, confirmed_after, was_sound, .. } => {
            fencing::watch(context, &target, key, confirmed_after, was_sound)
        }
        Action::CompareStorageAddresses { wanted, target } => {
            done(fencing::compare_addresses(node, &wanted, target))
        }

        Action::Start(unit) => done(systemd::start(&unit, context.follows_failed_stop)),
        Action::Stop(unit) => match systemd::stop_and_watch(&unit) {
            Err(stalled @ SystemdError::Stalled { .. }) => Err(ActionError::Stalled(stalled.to_string())),
            result => done(result),
        },
        Action::Kill(unit) => {
            log_line(format_args!("killing the processes of {unit}"));
            done(systemd::kill(&unit))
        }
        Action::Abort { units, addresses, volumes } => done(abort(&units, &addresses, &volumes)),
        Action::FindUsers { volumes, units } => {
            volume_users::outside(&volumes, &units, &context.neighbours())
                .map(Outcome::Users)
                .map_err(node_fault)
        }
        Action::EndUsers(volumes) => {
            volume_users::end(&volumes, &context.neighbours()).map(Outcome::Users).map_err(node_fault)
        }
        Action::CheckService { check, addresses, pace, .. } => {
            if let Some(unit) = check.unit() {
                expect_permit(node, unit)?;
            }
            Ok(Outcome::Checked(check::perform(&check, &addresses, pace)))
        }
        Action::FindOwners(service) => Ok(Outcome::Owners(owners::find(&service, &node.probes.pauses))),
        Action::FindWarnings(service) => find_warnings(node, &service),
    }
}

fn admit(context: &TaskContext, service: &Service) -> Result<(), String> {
    let refuse = |refusals: Vec<String>| refusals.into_iter().next().map_or(Ok(()), Err);
    let duty = context.order().map(|it| it.duty(&service.instance));
    let has_tenant = matches!(duty, Some(Duty::Hold(assignment)) if assignment.has_tenant);

    refuse(admission::not_allowed(context.allowed.as_deref(), service, has_tenant))?;
    settings::install_guards(&context.node, context.allowed.as_deref())?;
    refuse(admission::unusable(service)?)?;
    admission::overlap(service, &predecessors(context))?.map_or(Ok(()), Err)
}

/// The services that this one must fit in with. Of those that arrive together and have no record yet, the first by name goes first.
fn predecessors(context: &TaskContext) -> Vec<Service> {
    let mut services = context.node.lock_held().clone();
    let has_record = |instance: &InstanceId| services.iter().any(|it| it.instance == *instance);
    if has_record(&context.instance) {
        return services;
    }

    let assigned = context.order().into_iter().flat_map(HolderOrder::assignments).map(|it| &it.service);
    let arriving =
        Vec::from_iter(assigned.filter(|it| it.instance < context.instance && !has_record(&it.instance)));
    services.extend(arriving.into_iter().cloned());
    services
}

fn load_unit_files(context: &TaskContext, service: &Service, unbound: &[MountPath]) -> Result<(), String> {
    let node = &context.node;
    let _writing = node.lock_unit_files();

    let mut neighbours = node.held_and_assigned(context.order());
    neighbours.retain(|it| it.instance != service.instance);
    unit_files::ensure_runtime(&node.run_dir, service, unbound, &neighbours)
}

fn abort(units: &[UnitName], addresses: &[PlacedAddress], volumes: &[StorageTarget]) -> Result<(), String> {
    units.iter().try_for_each(systemd::kill_processes).map_err(|error| error.to_string())?;
    addresses.iter().try_for_each(network::remove).map_err(|error| error.to_string())?;
    storage::end_checks().map_err(|error| error.to_string())?;
    volumes.iter().try_for_each(storage::fail_waiting_io).map_err(|error| error.to_string())
}

fn permit(
    node: &NodeContext,
    units: &[UnitName],
    mounts: &[(MountPath, VolumeConnection)],
) -> Result<(), String> {
    mounts.iter().try_for_each(|(path, connection)| volumes::permit(node, path, connection))?;
    units.iter().try_for_each(|unit| run_dir::permit(&node.run_dir, unit.as_str()))
}

/// systemd refuses to start a check's unit without its permit, and that says nothing about the service.
fn expect_permit(node: &NodeContext, unit: &UnitName) -> Result<(), ActionError> {
    let file = run_dir::permit_file(&node.run_dir, unit.as_str());
    if file.exists() {
        return Ok(());
    }
    Err(ActionError::Node(format!("{unit} has no permit; check that {} can be written", file.display())))
}

fn locate_address(
    node: &NodeContext,
    address: &Address,
    mounts: &[ServiceMount],
) -> Result<PlacedAddress, NetworkError> {
    let network = Network::read()?;
    let placed = network.locate(address)?;
    network.check_routes(&placed, &node.peers(mounts))?;
    Ok(placed)
}

fn find_warnings(node: &NodeContext, service: &Service) -> Performed {
    // These come first, because a report has room for only a few.
    let mut warnings = space::warnings(service, &node.probes.pauses).map_err(node_fault)?;
    warnings.extend(service.file_systems().filter_map(|it| mounts::mounted_at_boot(&it.mount.path)));
    // A unit file may have changed since the service was admitted.
    warnings.extend(admission::overlap(service, &node.neighbours_of(&service.instance)).map_err(node_fault)?);
    warnings.extend(admission::warnings(service).map_err(node_fault)?);
    warnings.extend(service.addresses.iter().filter_map(|it| node.announcer.failure(it.address.ip)));
    Ok(Outcome::Warnings(warnings))
}
