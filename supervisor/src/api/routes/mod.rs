//! The route handlers, by resource.

pub(crate) mod cluster;
pub(crate) mod dashboard;
pub(crate) mod events;
mod explain;
mod failovers;
pub(crate) mod instances;
pub(crate) mod inventory;
pub(crate) mod nodes;
pub(crate) mod operations;
pub(crate) mod order_state;
pub(crate) mod orders;
pub(crate) mod policy;

use crate::api::http::table::RouteTable;

pub(super) fn register(table: &mut RouteTable) {
    cluster::register(table);
    dashboard::register(table);
    events::register(table);
    explain::register(table);
    failovers::register(table);
    instances::register(table);
    inventory::register(table);
    nodes::register(table);
    operations::register(table);
    order_state::register(table);
    orders::register(table);
    policy::register(table);
}
