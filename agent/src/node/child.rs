//! Waits for a program, with a time limit.

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use std::process::{Child, ExitStatus};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

/// The stack of a thread that only waits or reads. The disk guard locks all of its memory, and would lock 2 MiB by default.
const SMALL_STACK_BYTES: usize = 128 << 10;

pub(super) fn small_thread() -> thread::Builder {
    thread::Builder::new().stack_size(SMALL_STACK_BYTES)
}

/// Waits for the child. After `limit`, kills it, with its process group if it leads one. It then returns `None` at once, because the child
/// may be stuck in the kernel.
pub(crate) fn wait(mut child: Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let pid = Pid::from_raw(child.id().cast_signed());
    let (ended, has_ended) = mpsc::channel();
    // WNOWAIT keeps the pid reserved, so the signal cannot hit an unrelated process.
    let watch = move || waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
    let watcher = small_thread().spawn(move || {
        while watch() == Err(Errno::EINTR) {}
        ended.send(())
    });
    if watcher.is_ok() && has_ended.recv_timeout(limit).is_ok() {
        return child.wait().map(Some);
    }

    match killpg(pid, Signal::SIGKILL) {
        Err(Errno::ESRCH) => child.kill()?,
        killed => killed?,
    }
    small_thread().spawn(move || child.wait())?;
    watcher.map(|_| None)
}
