//! Namespaces for tests that change the kernel's state. They belong to one thread, and go with it.

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::process::Command;
use std::time::{Duration, Instant};

pub(super) const DEADLINE: Duration = Duration::from_secs(60);

#[expect(clippy::print_stderr, reason = "a skipped test says so")]
pub(super) fn skip(why: &str) {
    eprintln!("SKIPPED: {why}");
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
    std::thread::scope(|scope| scope.spawn(inside).join()).unwrap_or_else(|it| std::panic::resume_unwind(it));
}

/// The output of a script that must succeed.
#[track_caller]
pub(super) fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[track_caller]
pub(super) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {DEADLINE:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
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
