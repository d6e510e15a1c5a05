//! Routes about the inventory as a whole, and about providers.

pub(crate) mod cloud;
pub(crate) mod documents;
pub(crate) mod providers;
pub(crate) mod spares;

use crate::api::http::table::RouteTable;

pub(super) fn register(table: &mut RouteTable) {
    cloud::register(table);
    documents::register(table);
    providers::register(table);
    spares::register(table);
}
