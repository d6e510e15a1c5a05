//! The command line of `field`. The scenarios themselves need root and minutes: `make test-field`.

use std::process::Command;

#[test]
fn the_list_shows_every_scenario_with_what_is_done() {
    let output = Command::new(env!("CARGO_BIN_EXE_field")).arg("list").output().unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success());
    assert_eq!(said.lines().count(), chaos_tests::field::Scenario::ALL.len());
    assert!(said.lines().all(|line| line.split_whitespace().count() > 3), "{said}");
}
