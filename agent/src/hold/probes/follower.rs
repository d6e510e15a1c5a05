//! A thread that repeats the tasks of the leader's newest order, and keeps their newest result for the holder's rounds.

use crate::hold::spawn;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub(super) trait RepeatedWork: Send + 'static {
    type Task: Clone + PartialEq + Send;
    type Output: Clone + Default + PartialEq + Send;

    /// The time between two runs while the tasks stay the same.
    fn pause(&self) -> Duration;

    fn run(&mut self, tasks: &[Self::Task]) -> Self::Output;
}

pub(super) struct Follower<Work: RepeatedWork> {
    tasks: Vec<Work::Task>,
    to_thread: Sender<Vec<Work::Task>>,
    output: Arc<Mutex<Work::Output>>,
}

impl<Work: RepeatedWork> Follower<Work> {
    /// `wake` is called when the output has changed.
    pub(super) fn start(name: &str, mut work: Work, wake: impl Fn() + Send + 'static) -> Follower<Work> {
        let ((to_thread, changes), output) = (mpsc::channel(), Arc::<Mutex<Work::Output>>::default());
        let newest = output.clone();

        spawn(name, move || {
            let mut tasks: Vec<Work::Task> = vec![];
            loop {
                match changes.recv_timeout(if tasks.is_empty() { Duration::MAX } else { work.pause() }) {
                    Ok(changed) => tasks = changes.try_iter().last().unwrap_or(changed),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }

                let output = work.run(&tasks);
                let mut newest = newest.lock().unwrap_or_else(PoisonError::into_inner);
                if *newest != output {
                    *newest = output;
                    drop(newest);
                    wake();
                }
            }
        });
        Follower { tasks: vec![], to_thread, output }
    }

    /// Works on these from now on, and returns the newest output. That may be of earlier tasks.
    pub(super) fn follow(&mut self, tasks: &[Work::Task]) -> Work::Output {
        if self.tasks != tasks {
            self.tasks = tasks.to_vec();
            // The thread ends only with the process.
            self.to_thread.send(tasks.to_vec()).ok();
        }
        self.output.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
