//! What only the provider `exec` does.

use super::*;

#[tokio::test]
async fn a_program_gets_all_it_needs_on_its_standard_input_only() {
    let device = Device::start(DeviceKind::Exec, Script::Obey).await;
    let attach = actions().remove(2);
    assert!(is_done(&run(&device, &attach, 7, &AlwaysPermit, PATIENCE).await));
    let requests = device.requests();
    let asked: serde_json::Value =
        serde_json::from_str(requests.lines().find(|line| line.contains("act")).unwrap()).unwrap();
    let desired = serde_json::json!({ "want": "attached", "volume": "v2", "initiator": INITIATOR });
    let all = serde_json::json!({ "version": 1, "op": "act", "wish": desired, "token": 7,
        "settings": { "place": "hall 3" }, "secret": "token" });
    assert_eq!(asked, all);
    assert_eq!(device.environment(), "", "nothing of ours but PATH");
}

#[tokio::test]
async fn a_program_that_is_not_there_is_a_refusal() {
    let backend = backend_with_secret(&exec_kind(), b"token", ClusterContext::placeholder()).unwrap();
    let effect = effect(&actions()[0], 7);
    let outcome =
        carry_out(&backend, &effect, Some(INITIATOR), &AlwaysPermit, Instant::now() + PATIENCE).await;
    let Outcome::Refused(Refusal::NotConfigured(why)) = outcome else { panic!("{outcome:?}") };
    assert!(why.starts_with("cannot start /nowhere/device: "), "{why}");
    assert!(!format!("{backend:?}").contains("token"));
}

#[tokio::test]
async fn errors_of_a_program_are_reported_without_the_secret() {
    let device = Device::start(DeviceKind::Exec, Script::Complains).await;
    let finding = found(&device, &checks()[0], PATIENCE).await;
    let Finding::Inconclusive(why) = finding else { panic!("{finding:?}") };
    assert!(why.contains("cannot log in with (secret)") && !why.contains("token"), "{why}");
}

#[tokio::test]
async fn a_program_that_hangs_ends_with_all_that_it_started() {
    let device = Device::start(DeviceKind::Exec, Script::HangOnChange).await;
    let actions = actions();
    let (outcome, ()) = tokio::join!(
        run(&device, &actions[0], 7, &AlwaysPermit, PATIENCE),
        time_runs_out(|| device.child().is_some())
    );
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    let child = device.child().unwrap();
    let end = Instant::now() + PATIENCE;
    // A zombie is gone, too: nobody here waits for the child of a child.
    let lives =
        || std::fs::read_to_string(format!("/proc/{child}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    while lives() {
        assert!(Instant::now() < end, "{child} still runs");
        tokio::task::yield_now().await;
    }
}
