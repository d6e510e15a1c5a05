//! The cluster's webhook is set, shown, tested and removed.

use super::orders::raise;
use crate::daemon::*;
use crate::program::*;
use axum::http::{HeaderMap, StatusCode};
use policies::Wall;
use serde_json::{Value, json};
use supervisor::security::auth::{Role, create_token};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_sets_the_webhook_and_nobody_sees_its_secrets() {
    let (dir, daemon) = one_member().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/s3cret", listener.local_addr().unwrap());
    let hook = async |headers: HeaderMap, axum::Json(body): axum::Json<Value>| {
        let is_known = headers.get("authorization").is_some_and(|it| it == "Bearer s3cret-token");
        let is_right = body == json!({ "text": "test: test notice from member m1" });
        (if is_known && is_right { StatusCode::OK } else { StatusCode::BAD_REQUEST }, "s3cret")
    };
    tokio::spawn(
        axum::serve(listener, axum::Router::new().route("/s3cret", axum::routing::post(hook))).into_future(),
    );
    let (token, _) = create_token(&daemon.home.tokens(), "ci", Role::Operator, Wall(0)).unwrap();
    let (admin, operator) = (daemon.home.hactl(), token_context(&daemon, &token));
    let input = dir.path().join("input");
    let expect = |context: &std::path::Path, line: &str, typed: &str, code: i32, words: &str| {
        std::fs::write(&input, typed).unwrap();
        let mut command = hactl(&daemon, &Vec::from_iter(line.split(' ')));
        let (found, stdout, stderr) =
            ended(command.env("HACTL_CONFIG", context).stdin(std::fs::File::open(&input).unwrap()));
        let text = stdout + &stderr;
        assert!(found == code && text.contains(words) && !text.contains("s3cret"), "{line}: {found} {text}");
    };
    expect(&admin, "webhook set --timeout 2s", &url, 4, "needs cluster level 3");
    raise(&daemon).await;
    expect(&admin, "webhook test", "", 1, "has no webhook");
    expect(&operator, "webhook set", &url, 6, "the role admin");
    expect(&admin, "webhook set", "ftp://127.0.0.1/s3cret", 2, "must be one http");
    expect(&admin, "webhook set", &url, 0, "format json");
    expect(&operator, "webhook test", "", 1, "m1: the webhook answered 400");
    expect(
        &admin,
        "webhook set --format google-chat --token",
        &format!("{url}\ns3cret-token\n"),
        0,
        "google-chat",
    );
    expect(&operator, "webhook test", "", 0, "m1: the webhook accepted");
    expect(&operator, "webhook show", "", 0, "Token:   (secret)");
    expect(&operator, "webhook show -o json", "", 0, r#""format": "google-chat""#);
    expect(&operator, "events -o json", "", 0, "webhook_set");
    expect(&operator, "export", "", 0, "");
    assert!(!serde_json::to_string(&daemon.store.read(Clone::clone)).unwrap().contains("s3cret"));
    expect(&operator, "webhook remove", "", 6, "the role admin");
    expect(&admin, "webhook remove", "", 0, "admin removed the webhook");
    expect(&admin, "webhook remove", "", 1, "has no webhook");
    daemon.end().await;
}
