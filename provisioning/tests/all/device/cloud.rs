//! A cloud that follows a script, in one of several moods: Keystone, Ironic, Neutron and Cinder at one address.

use super::cloud_variant::{CloudVariant, OURS};
use super::{DeviceLog, Script};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// The node that is taken from and given to.
pub(crate) const NODE: &str = "11111111-1111-4111-8111-111111111111";
/// The one that has the volume [`HELD`].
pub(crate) const ACTIVE: &str = "13131313-1313-4313-8313-131313131313";
/// The server that Nova runs on it.
const SERVER: &str = "abababab-abab-4bab-8bab-abababababab";
/// One that we have fenced.
pub(crate) const FENCED: &str = "12121212-1212-4212-8212-121212121212";
pub(crate) const OTHER: &str = "99999999-9999-4999-8999-999999999999";
/// A volume in use, and one that nobody has.
pub(crate) const HELD: &str = "22222222-2222-4222-8222-222222222222";
pub(crate) const FREE: &str = "33333333-3333-4333-8333-333333333333";
/// A multi-attach volume.
pub(crate) const SHARED: &str = "34343434-3434-4434-8434-343434343434";
/// The port that is bound to the node, and one that is bound to nothing.
pub(crate) const BOUND: &str = "44444444-4444-4444-8444-444444444444";
pub(crate) const LOOSE: &str = "55555555-5555-4555-8555-555555555555";
/// The node's NIC.
pub(crate) const NIC: &str = "66666666-6666-4666-8666-666666666666";
const ATTACHMENT: &str = "77777777-7777-4777-8777-777777777777";
const SOMETHING: &str = "88888888-8888-4888-8888-888888888888";

pub(super) type Cloud = (Script, CloudVariant, Arc<Mutex<DeviceLog>>, SocketAddr);

pub(super) async fn answer(
    State((script, variant, seen, address)): State<Cloud>,
    request: Request<Body>,
) -> Response {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    match (&method, uri.path()) {
        (_, "/v3/auth/tokens") => return token(address),
        (_, "/v1/") => {
            return answered(
                &json!({ "version": { "min_version": "1.1", "version": variant.versions().0 } }),
            );
        }
        (_, "/v3/") => {
            return answered(
                &json!({ "versions": [{ "id": "v3.0", "min_version": "3.0", "version": variant.versions().1 }] }),
            );
        }
        (&Method::GET, path) => {
            return look(script, variant, &seen, path, uri.query().unwrap_or_default()).await;
        }
        _ => {}
    }
    assert_eq!(request.headers().get("x-auth-token").unwrap(), "token");
    let if_match = request.headers().get("if-match").cloned();
    let as_service = request.headers().contains_key("x-service-token");
    let path = uri.path().to_owned();
    let made = axum::body::to_bytes(request.into_body(), 10_000).await.unwrap().to_vec();
    let payload: Value = serde_json::from_slice(&made).unwrap_or_default();
    let (what, reply) = match (method.as_str(), path.as_str()) {
        // What Ironic forgets and notes beside the change itself.
        ("DELETE", path) if path.starts_with("/v1/nodes/") => return StatusCode::NO_CONTENT.into_response(),
        ("POST", _) if payload.get("os-terminate_connection").is_some() => {
            assert!(as_service, "Cinder would ask Nova");
            seen.lock().unwrap().done.insert("disconnected".to_owned(), vec![]);
            return StatusCode::ACCEPTED.into_response();
        }
        ("DELETE", path) if path.starts_with("/v3/snapshots/") => {
            seen.lock().unwrap().done.remove("snapshot");
            return StatusCode::ACCEPTED.into_response();
        }
        ("DELETE", path) if path.starts_with("/v1/allocations/") => {
            let mut seen = seen.lock().unwrap();
            seen.done.remove("claimed");
            seen.asked_for.clear();
            return StatusCode::NO_CONTENT.into_response();
        }
        ("PUT", path) if path.ends_with("/states/power") => {
            assert!(path.contains(FENCED));
            seen.lock().unwrap().done.insert("off".to_owned(), vec![]);
            return StatusCode::ACCEPTED.into_response();
        }
        ("PUT", path)
            if path.ends_with("/states/provision")
                && path.contains(FENCED)
                && is_on(script, &seen.lock().unwrap()) =>
        {
            panic!("Ironic would forget no volume of a node that it has noted as on")
        }
        ("PATCH", _) => return answered(&node(variant, &seen.lock().unwrap())),
        ("DELETE", path)
            if path.ends_with(ATTACHMENT) && seen.lock().unwrap().done.contains_key("detached") =>
        {
            if matches!(script, Script::KeepAttachment) {
                seen.lock().unwrap().done.insert("revoked".to_owned(), vec![]);
            }
            return answered(&json!({ "attachments": [] }));
        }
        (method, path)
            if path.ends_with(ATTACHMENT) || payload["os-detach"]["attachment_id"] == ATTACHMENT =>
        {
            assert_eq!(
                method == "DELETE",
                variant.has_nova(),
                "deleting reaches storage only with Nova's connector"
            );
            assert!(as_service, "Cinder would ask Nova");
            let is_first = seen.lock().unwrap().done.contains_key("disconnected");
            assert!(is_first, "storage would go on serving the node, and nothing would show it");
            if method == "POST" {
                seen.lock().unwrap().done.insert("detached".to_owned(), vec![]);
            }
            ("revoked", answered(&json!({ "attachments": [] })))
        }
        ("PUT", path) if path.starts_with("/v2.0/ports/") => {
            assert_eq!(if_match.unwrap(), "revision_number=3");
            (
                if path.ends_with(BOUND) { "closed" } else { "marked" },
                answered(&json!({ "port": port(BOUND, "") })),
            )
        }
        ("POST", "/v1/volume/targets") => ("attached", answered(&target())),
        ("POST", path) if path.ends_with("/vifs") => {
            if payload[if variant.has_bonds() { "portgroup_uuid" } else { "port_uuid" }] != NIC {
                return refused(StatusCode::BAD_REQUEST, "not enough free physical ports");
            }
            ("vif", StatusCode::NO_CONTENT.into_response())
        }
        ("POST", "/v3/snapshots") => {
            let needs_force = variant == CloudVariant::Victoria && payload["snapshot"]["volume_id"] == HELD;
            assert_eq!(payload["snapshot"].get("force").is_some(), needs_force, "needed before 3.66 only");
            ("snapshot", answered(&json!({ "snapshot": snapshot(&made, "creating") })))
        }
        ("POST", "/v1/allocations") => ("claimed", answered(&allocation(&made, "allocating"))),
        ("PUT", path) if path.ends_with("/states/provision") && path.contains(FENCED) => {
            ("cleaned", StatusCode::ACCEPTED.into_response())
        }
        ("PUT", path) if path.ends_with("/states/provision") => {
            ("boots", StatusCode::ACCEPTED.into_response())
        }
        other => panic!("{other:?}"),
    };
    {
        let mut seen = seen.lock().unwrap();
        seen.changes += 1;
        seen.asked_for = made.clone();
    }
    let what = what.to_owned();
    match script {
        Script::Obey | Script::HeldByOther | Script::Fails | Script::ForgotToSwitchOff => {
            drop(seen.lock().unwrap().done.insert(what, made));
        }
        Script::HangOnChange => std::future::pending().await,
        Script::ObeyAndDropTheConnection => {
            seen.lock().unwrap().done.insert(what, made);
            // hyper ends the connection when its handler panics; the test does not see this panic.
            panic!("the connection is dropped by intention");
        }
        Script::Lose => panic!("the connection is dropped by intention"),
        Script::Lie | Script::KeepAttachment => {}
        Script::ObeyAfterLooks(looks) => seen.lock().unwrap().late = Some((looks, what, made)),
        Script::Answer(status) => return StatusCode::from_u16(status).unwrap().into_response(),
        other => unreachable!("{other:?} is no cloud's manner"),
    }
    reply
}

/// Whether the fenced node is on, by Ironic's note.
fn is_on(script: Script, seen: &DeviceLog) -> bool {
    matches!(script, Script::ForgotToSwitchOff) && !seen.done.contains_key("off")
}

async fn look(
    script: Script,
    variant: CloudVariant,
    seen: &Mutex<DeviceLog>,
    path: &str,
    query: &str,
) -> Response {
    seen.lock().unwrap().looked_at();
    match script {
        Script::HangOnLook => std::future::pending::<()>().await,
        Script::Garbage => return "neither yes nor no".into_response(),
        Script::HasNothing => {
            let words = json!({ "itemNotFound": { "message": "there is no such thing", "code": 404 } });
            return (StatusCode::NOT_FOUND, words.to_string()).into_response();
        }
        _ => {}
    }
    let mut seen = seen.lock().unwrap();
    match seen.late.take() {
        Some((0, what, body)) => drop(seen.done.insert(what, body)),
        Some((looks, what, body)) => seen.late = Some((looks - 1, what, body)),
        None => {}
    }
    let has = |what: &str| seen.done.contains_key(what);
    let by_other = matches!(script, Script::HeldByOther);
    // The node that had the port is locked, and Ironic still notes the port for it.
    let by_locked = matches!(script, Script::KeepSessions);
    let holder = match query {
        query if query.contains(HELD) && !has("revoked") => {
            Some(if variant.has_nova() { SERVER } else { ACTIVE })
        }
        query if query.contains(FREE) && by_other => Some(OTHER),
        _ => None,
    };
    let body = match path.split('/').skip(1).collect::<Vec<_>>().as_slice() {
        ["v3", "volumes", volume] => {
            let status = if *volume == HELD && !has("revoked") { "in-use" } else { "available" };
            json!({ "volume": { "id": volume, "status": status, "size": 1, "metadata": {},
                "multiattach": *volume == SHARED, "os-vol-host-attr:host": variant.volume_host() } })
        }
        ["v3", "attachments"] => {
            let volume = if query.contains(HELD) { HELD } else { FREE };
            let attachment = |holder| json!({ "id": ATTACHMENT, "volume_id": volume, "status": "attached", "instance": holder });
            json!({ "attachments": holder.map(attachment).into_iter().collect::<Vec<_>>() })
        }
        ["v3", "snapshots", "detail"] => {
            let status = if matches!(script, Script::Fails) { "error" } else { "available" };
            let made = seen.done.get("snapshot").map(|made| snapshot(made, status));
            json!({ "snapshots": made.into_iter().collect::<Vec<_>>() })
        }
        ["v1", "volume", "targets"] => {
            let is_noted = has("attached") && query.contains(NODE);
            json!({ "targets": if is_noted { vec![target()] } else { vec![] } })
        }
        ["v1", "volume", "connectors"] if query.contains(OTHER) => json!({ "connectors": [] }),
        ["v1", "volume", "connectors"] => {
            let id = "2e4e4e4e-0000-4000-8000-00000000c0de";
            json!({ "connectors": [{ "uuid": id, "node_uuid": NODE, "type": "iqn", "connector_id": "iqn.n1" }] })
        }
        ["v2.0", "ports"] => {
            json!({ "ports": if has("closed") { vec![] } else { vec![port(BOUND, NODE)] } })
        }
        ["v2.0", "ports", vif] => {
            let host = if has("vif") && (variant.binds_before_deployment() || has("boots")) {
                NODE
            } else if by_other {
                OTHER
            } else {
                ""
            };
            let mut port = port(vif, host);
            if by_locked {
                port["binding:profile"] = json!({ "ha_from": OTHER });
            }
            if let Some(change) = seen.done.get("marked") {
                port["binding:profile"] =
                    serde_json::from_slice::<Value>(change).unwrap()["port"]["binding:profile"].take();
            }
            json!({ "port": port })
        }
        ["v1", "nodes", of] if *of == OTHER => {
            let mut node = node(variant, &seen);
            (node["uuid"], node["reservation"]) = (json!(OTHER), json!("conductor-1"));
            node
        }
        ["v1", "nodes", of] if *of == FENCED => {
            let mut node = node(variant, &seen);
            let is_clean = has("cleaned");
            node["uuid"] = json!(FENCED);
            node["provision_state"] = json!(if is_clean { "available" } else { "active" });
            node["maintenance"] = json!(!is_clean);
            node["maintenance_reason"] = json!("fenced by ha-supervisord, token i3");
            node["power_state"] = json!(if is_on(script, &seen) { "power on" } else { "power off" });
            node
        }
        ["v1", "nodes", of] if *of == ACTIVE => {
            let mut node = node(variant, &seen);
            (node["uuid"], node["provision_state"]) = (json!(ACTIVE), json!("active"));
            node["instance_uuid"] = json!(variant.has_nova().then_some(SERVER));
            node
        }
        ["v1", "nodes", _] => {
            let mut node = node(variant, &seen);
            match script {
                Script::HeldByOther => node["instance_uuid"] = json!(OTHER),
                Script::Fails => node["instance_uuid"] = Value::Null,
                _ => {}
            }
            node
        }
        ["v1", "allocations", uuid] => {
            let (made, state) = match (seen.done.get("claimed"), script) {
                (Some(made), Script::Fails) => (made, "error"),
                (Some(made), _) => (made, if finds_node(variant, made) { "active" } else { "error" }),
                (None, _) if seen.asked_for.is_empty() => {
                    let words = json!({ "error_message": "Allocation could not be found." });
                    return (StatusCode::NOT_FOUND, words.to_string()).into_response();
                }
                (None, _) => (&seen.asked_for, "allocating"),
            };
            let allocation = allocation(made, state);
            assert_eq!(allocation["uuid"], *uuid);
            allocation
        }
        other => return wiring(variant, other, if query.contains(OTHER) { by_locked } else { has("vif") }),
    };
    answered(&body)
}

/// A node's NICs and their network.
fn wiring(variant: CloudVariant, path: &[&str], has_vif: bool) -> Response {
    let nic = json!({ "uuid": NIC, "node_uuid": NODE, "address": "52:54:00:00:00:01", "pxe_enabled": true,
        "mode": "802.3ad", "internal_info": { "tenant_vif_port_id": has_vif.then_some(LOOSE) } });
    let member = |uuid, address| json!({ "uuid": uuid, "node_uuid": NODE, "address": address, "pxe_enabled": true, "portgroup_uuid": NIC });
    answered(&match (path, variant.has_bonds()) {
        (["v1", "ports", _], true) => return refused(StatusCode::NOT_FOUND, "Port could not be found."),
        (["v1", "ports", _], false) | (["v1", "portgroups", _], true) => nic,
        (["v1", "ports"], false) => json!({ "ports": [nic] }),
        (["v1", "ports"], true) => {
            json!({ "ports": [member(SOMETHING, "52:54:00:00:00:02"), member(OTHER, "52:54:00:00:00:03")] })
        }
        (["v1", "portgroups"], true) => json!({ "portgroups": [nic] }),
        (["v2.0", "networks", _], _) => json!({ "network": { "mtu": 9000 } }),
        (["v2.0", "subnets", SOMETHING], _) => {
            json!({ "subnet": { "cidr": "192.0.2.0/25", "gateway_ip": null,
            "host_routes": [{ "destination": "198.51.100.0/24", "nexthop": "192.0.2.2" }], "dns_nameservers": ["192.0.2.3"] } })
        }
        (["v2.0", "subnets", OTHER], _) => {
            json!({ "subnet": { "cidr": "2001:db8::/64", "gateway_ip": "2001:db8::1" } })
        }
        other => panic!("{other:?}"),
    })
}

fn refused(status: StatusCode, why: &str) -> Response {
    (status, json!({ "error_message": why }).to_string()).into_response()
}

fn finds_node(variant: CloudVariant, payload: &[u8]) -> bool {
    variant.allocates_for(serde_json::from_slice::<Value>(payload).unwrap()["owner"].as_str())
}

fn answered(body: &Value) -> Response {
    body.to_string().into_response()
}

fn token(address: SocketAddr) -> Response {
    let service = |kind: &str| {
        let endpoint =
            json!({ "interface": "public", "region_id": "one", "url": format!("http://{address}") });
        json!({ "type": kind, "name": kind, "endpoints": [endpoint] })
    };
    let catalog = ["baremetal", "network", "block-storage"].map(service);
    let token = json!({ "token": { "issued_at": "2026-01-01T00:00:00.000000Z",
        "expires_at": "2026-01-01T01:00:00.000000Z", "roles": [], "project": { "id": OURS }, "catalog": catalog } });
    (StatusCode::CREATED, [("x-subject-token", "token")], token.to_string()).into_response()
}

/// A node that is free, or runs what it was told to.
fn node(variant: CloudVariant, seen: &DeviceLog) -> Value {
    let (state, extra) = match seen.done.contains_key("boots") {
        true => ("active", json!({ "ha_boots": "web e2" })),
        false => ("available", json!({})),
    };
    let claim = seen.done.get("claimed").filter(|made| state == "available" && finds_node(variant, made));
    let [owner, lessee] = variant.projects();
    let claim = claim.map(|made| allocation(made, "active")["uuid"].clone());
    json!({ "uuid": NODE, "driver": "redfish", "provision_state": state, "maintenance": false, "extra": extra,
        "instance_uuid": claim, "resource_class": "metal", "owner": owner, "lessee": lessee,
        "network_interface": variant.network_interface(), "storage_interface": "cinder" })
}

fn allocation(payload: &[u8], state: &str) -> Value {
    let mut allocation: Value = serde_json::from_slice(payload).unwrap();
    allocation["state"] = json!(state);
    allocation["last_error"] =
        json!((state == "error").then_some("none of the requested nodes are available"));
    allocation
}

fn port(id: &str, host: &str) -> Value {
    json!({ "id": id, "network_id": SOMETHING, "mac_address": "fa:16:3e:00:00:01", "status": "DOWN",
        "binding:host_id": host, "revision_number": 3,
        "fixed_ips": [{ "subnet_id": SOMETHING, "ip_address": "192.0.2.7" }, { "subnet_id": OTHER, "ip_address": "2001:db8::7" }] })
}

fn target() -> Value {
    json!({ "uuid": SOMETHING, "node_uuid": NODE, "volume_type": "iscsi", "boot_index": 0, "volume_id": FREE })
}

fn snapshot(payload: &[u8], status: &str) -> Value {
    let payload: Value = serde_json::from_slice(payload).unwrap();
    let payload = &payload["snapshot"];
    json!({ "id": SOMETHING, "volume_id": payload["volume_id"], "name": payload["name"], "status": status })
}
