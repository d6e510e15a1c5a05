//! The OpenAPI 3.1 description, generated from the handlers.

use crate::api::http::table::prelude::*;
use axum::Json;
use utoipa::OpenApi;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(document), Reader, Closed, AnyMember);
}

#[derive(OpenApi)]
#[openapi(
    // utoipa does not find the schemas inside a tuple, such as `Intent::end`.
    components(schemas(policies::Outcome)),
    info(
        title = "Failover supervisor",
        description = "Every request needs a client certificate of a user or from the cluster's CA, a bearer token, or X-Auth-Token with a Keystone token from a configured cloud. Keystone users are tenants and see only their own instances and failovers. Reads require the role reader, changes to users and to the webhook admin; everything else requires operator (for tenants, the project role member). Requests that only the leader can serve are redirected to it with 307. The web console's listener takes only its session cookie, and asks the leader itself. A request with Origin or Sec-Fetch-Site changes something only as application/json from the same origin. With Accept-Encoding: gzip, answers of 16 KiB or more are compressed."
    )
)]
struct ApiDoc;

/// Describes every route except `/openapi.json`, tagged by resource.
pub fn description() -> utoipa::openapi::OpenApi {
    let mut description = ApiDoc::openapi().merge_from(super::route_table().description);
    description.merge(super::web::sign_in::session_routes().into_openapi());
    description.paths.paths.remove("/openapi.json");
    for (path, item) in &mut description.paths.paths {
        let resource = path.split('/').nth(2).unwrap_or("monitoring");
        for operation in
            [&mut item.get, &mut item.post, &mut item.put, &mut item.delete].into_iter().flatten()
        {
            operation.tags = Some(vec![resource.to_owned()]);
        }
    }
    description
}

#[utoipa::path(get, path = "/openapi.json")]
async fn document() -> Json<utoipa::openapi::OpenApi> {
    Json(description())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::views::facts::Facts;
    use crate::fixture::{BEGIN, configured_node, mid_failover, name};
    use ha_api::types::ApplyRequest;
    use policies::{Coverage, Documents, Wall};
    use serde_json::{Value, json};
    use std::collections::BTreeSet;

    #[test]
    fn every_schema_is_defined_and_says_more_than_object() {
        fn check(root: &Value, value: &Value, path: &str) {
            let target = value["$ref"].as_str().map(|it| it.trim_start_matches('#'));
            assert!(
                target.is_none_or(|it| root.pointer(it).is_some()),
                "{path} refers to the undefined {target:?}"
            );
            let is_described =
                ["properties", "additionalProperties"].iter().any(|key| value.get(key).is_some());
            let is_object = value["type"] == "object" || value["type"][0] == "object";
            assert!(!is_object || is_described, "{path} says only that it is an object");
            let fields = value.as_object().into_iter().flatten().map(|(key, it)| (key.as_str(), it));
            for (key, part) in fields.chain(value.as_array().into_iter().flatten().map(|it| ("", it))) {
                check(root, part, &format!("{path}/{key}"));
            }
        }
        let root = json!(description());
        check(&root, &root, "");
    }

    /// The schemas are derived separately from the JSON, so a serde attribute can make the two differ.
    #[test]
    fn responses_match_their_schemas() {
        let (mut compiler, mut schemas) = (boon::Compiler::new(), boon::Schemas::new());
        compiler.add_resource("urn:api", json!(description())).unwrap();
        let fixture = mid_failover();
        let facts = Facts { state: &fixture.state, view: &fixture.view, now: Wall(BEGIN) };
        let documents = Documents { nodes: vec![configured_node(1)], ..Documents::default() };
        for (schema, response) in [
            ("NodeDetail", json!(facts.node(&name("n1")).unwrap())),
            ("InstanceDetail", json!(facts.instance(&name("web")).unwrap())),
            ("FailoverDetail", json!(facts.failover(facts.failovers()[0].id).unwrap())),
            ("Applying", json!(ApplyRequest { documents })),
            ("PolicyDetail", json!(facts.policies()[0])),
            ("Coverage", json!(Coverage::of(&fixture.state, &fixture.view))),
        ] {
            let compiled =
                compiler.compile(&format!("urn:api#/components/schemas/{schema}"), &mut schemas).unwrap();
            schemas.validate(&response, compiled).unwrap_or_else(|error| panic!("{schema}: {error:#}"));
            assert!(schemas.validate(&json!({ "node": 1 }), compiled).is_err(), "{schema} accepts anything");
        }
    }

    /// Routes and schemas are pinned because generated clients name their methods and types after them.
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
        let golden = include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../chaos-tests/system/released/pinned-names.txt"
        ));
        let is_api = |line: &&str| line.starts_with("route ") || line.starts_with("schema ");
        let pinned: BTreeSet<String> = golden.lines().filter(is_api).map(str::to_owned).collect();
        let (lost, new) =
            (Vec::from_iter(pinned.difference(&found)), Vec::from_iter(found.difference(&pinned)));
        assert!(lost.is_empty(), "these are gone from the API: {lost:#?}");
        assert!(new.is_empty(), "add these to chaos-tests/system/released/pinned-names.txt: {new:#?}");
    }
}
