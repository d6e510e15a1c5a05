//! The OpenAPI 3.1 description, generated from the handlers.

use super::routes::cluster::{flight, members};
use super::routes::dashboard;
use super::routes::instances::{console as instance_console, power as instance_power};
use super::routes::inventory::{cloud, documents, providers, spares};
use super::routes::nodes::{console, enrol, fence_check, power};
use super::routes::{change, events, operations, policy, read};
use super::web;
use axum::Json;
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Failover supervisor",
        description = "Every request needs a client certificate of a user or from the cluster's CA, a bearer token, or X-Auth-Token with a Keystone token from a configured cloud. Keystone users are tenants and see only their own instances and failovers. Reads require the role reader, changes to users and to the webhook admin; everything else requires operator (for tenants, the project role member). Requests that only the leader can serve are redirected to it with 307. The web console's listener takes only its session cookie, and asks the leader itself. A request with Origin or Sec-Fetch-Site changes something only as application/json from the same origin. With Accept-Encoding: gzip, answers of 16 KiB or more are compressed."
    ),
    paths(
        read::healthz,
        read::metrics,
        read::status,
        dashboard::summary::overview,
        dashboard::search::nodes,
        dashboard::search::racks,
        dashboard::search::instances,
        dashboard::search::failovers,
        dashboard::refusals::list,
        dashboard::refusals::one,
        web::sign_in::me,
        web::sign_in::link,
        web::sign_in::welcome,
        web::sign_in::sign_in,
        web::sign_in::sign_out,
        instance_power::power_orders,
        instance_power::shut_down_instance,
        instance_power::start_instance,
        instance_power::interrupt_instance,
        instance_console::read,
        instance_console::type_in,
        read::nodes,
        read::node,
        read::instances,
        read::instance,
        operations::operations,
        spares::list,
        providers::list,
        cloud::compare,
        read::failovers,
        read::failover,
        read::explanation,
        policy::list,
        policy::get,
        policy::history,
        policy::effective,
        policy::plan,
        policy::lint,
        read::coverage,
        policy::set,
        policy::delete,
        change::cordon,
        change::maintenance,
        change::starting,
        change::drain,
        change::fence,
        change::confirm_off,
        change::release,
        console::read,
        console::type_in,
        fence_check::last_check,
        fence_check::start_check,
        power::look,
        power::switch,
        power::interrupt,
        power::shut_down,
        power::drill,
        power::offer_disk,
        change::evacuate,
        super::routes::instances::moves::move_instance,
        change::backup,
        change::verify_disk,
        super::routes::instances::restore::restore,
        change::delete_node,
        change::delete_instance,
        change::delete_provider,
        change::approve,
        change::cancel,
        change::confirm_step,
        change::abort,
        super::routes::nodes::rename::rename,
        change::arm,
        change::disarm,
        documents::apply,
        documents::dry_run,
        documents::amend,
        documents::progress,
        documents::export,
        enrol::check_bmc,
        enrol::heartbeat_address,
        enrol::join_code,
        members::list,
        members::add,
        members::promote,
        members::remove,
        members::transfer,
        super::routes::cluster::users::list,
        super::routes::cluster::users::add,
        super::routes::cluster::users::set,
        super::routes::cluster::users::remove,
        super::routes::cluster::users::revoke,
        super::routes::cluster::certificates::list,
        super::routes::cluster::certificates::renew,
        super::routes::cluster::certificates::issue_for_console,
        super::routes::cluster::invitations::record,
        super::routes::orders::list,
        super::routes::order_state::read,
        super::routes::orders::cancel,
        super::routes::cluster::backup::take,
        super::routes::cluster::webhook::show,
        super::routes::cluster::webhook::set,
        super::routes::cluster::webhook::remove,
        super::routes::cluster::webhook::test,
        super::routes::cluster::webhook::own,
        super::routes::verify::compare,
        super::routes::verify::adopt,
        events::list,
        events::follow,
        flight::record
    )
)]
struct ApiDoc;

pub fn description() -> utoipa::openapi::OpenApi {
    ApiDoc::openapi()
}

pub(super) async fn document() -> Json<utoipa::openapi::OpenApi> {
    Json(description())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Generated clients name their methods and types after these.
    #[test]
    fn routes_and_schemas_are_pinned() {
        let description = serde_json::to_value(description()).unwrap();
        let entries = |value: &serde_json::Value| value.as_object().unwrap().clone().into_iter();
        let mut found = BTreeSet::new();
        for (path, methods) in entries(&description["paths"]) {
            found.extend(entries(&methods).map(|(method, operation)| {
                format!("route {path} {method}: {}", operation["operationId"].as_str().unwrap())
            }));
        }
        found
            .extend(entries(&description["components"]["schemas"]).map(|(name, _)| format!("schema {name}")));
        let golden =
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../chaos-tests/released/pinned-names.txt"));
        let is_api = |line: &&str| line.starts_with("route ") || line.starts_with("schema ");
        let pinned: BTreeSet<String> = golden.lines().filter(is_api).map(str::to_owned).collect();
        let (lost, new) =
            (Vec::from_iter(pinned.difference(&found)), Vec::from_iter(found.difference(&pinned)));
        assert!(lost.is_empty(), "these are gone from the API: {lost:#?}");
        assert!(new.is_empty(), "add these to chaos-tests/released/pinned-names.txt: {new:#?}");
    }

    #[test]
    fn every_route_is_described() {
        let described = ApiDoc::openapi();
        let router = include_str!("mod.rs");
        let routes: Vec<&str> = router
            .split(".route(\"")
            .skip(1)
            .filter_map(|rest| rest.split('"').next())
            .filter(|route| *route != "/openapi.json")
            .collect();
        assert!(routes.len() > 25, "{routes:?}");
        for route in routes {
            let route = route.replace("{*target}", "{target}");
            assert!(described.paths.paths.contains_key(&route), "{route} is not described");
        }
    }
}
