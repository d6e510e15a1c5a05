//! Namespaces for tests that change the kernel's state. They belong to one thread, and go with it.

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::fs::File;
use std::io::{Write, stderr};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

pub(super) const DEADLINE: Duration = Duration::from_secs(60);

/// Says that the calling test cannot run here. As root, `make test-real` then fails.
pub(super) fn skip(why: &str) {
    record_skip(why, "");
}

/// For what some kernels lack. `make test-volumes` has a kernel of its own, and accepts no skip.
pub(super) fn leave_to_test_volumes(why: &str) {
    record_skip(why, "test-volumes");
}

/// `chaos-tests/support/suites` reads the file that `TEST_SKIPS` names.
fn record_skip(why: &str, left_to: &str) {
    let test = test_name();

    // The test runner would hide an `eprintln!` of a test that returns.
    stderr().write_all(format!("SKIPPED: {test}: {why}\n").as_bytes()).unwrap();

    if let Some(path) = std::env::var_os("TEST_SKIPS") {
        let mut skips = File::options().append(true).create(true).open(path).unwrap();
        // One write, because other tests append at the same time.
        skips.write_all(format!("{test}\t{why}\t{left_to}\n").as_bytes()).unwrap();
    }
}

/// The test runner names each thread after its test.
fn test_name() -> String {
    thread::current().name().unwrap_or("a test").to_owned()
}

/// Runs `test` with mounts and a network of its own.
pub(super) fn isolated(test: impl FnOnce() + Send) {
    let inside = || {
        if let Err(error) = unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET) {
            return skip(&format!("namespaces need root ({error})"));
        }
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        test();
    };

    let named = thread::Builder::new().name(test_name());
    let ended = thread::scope(|scope| named.spawn_scoped(scope, inside).unwrap().join());
    ended.unwrap_or_else(|it| std::panic::resume_unwind(it));
}

/// The output of a script that must succeed.
#[track_caller]
pub(super) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Sets up a free loop device with these arguments of `losetup`, and returns its path.
///
/// The tests take turns. If two pick the same device, the loser keeps it open for writing for a moment, and the holder sees it in use.
#[track_caller]
pub(super) fn attach_loop(arguments: &str) -> String {
    sh(&format!("flock /dev/loop-control losetup --find --show {arguments}"))
}

#[track_caller]
pub(super) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {DEADLINE:?}: {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

#[track_caller]
pub(super) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    until(what, || holds().then_some(()));
}

#[track_caller]
pub(super) fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, with: &str) {
    let why = result.unwrap_err().to_string();
    assert!(why.contains(with), "{why}");
}

#[track_caller]
pub(super) fn assert_one(sentences: &[String], with: &str) {
    assert!(matches!(sentences, [only] if only.contains(with)), "{sentences:?}");
}
