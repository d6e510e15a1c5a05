//! A scripted leader: gives the order that a test sets, and keeps the reports.

use crate::real::isolation::DEADLINE;
use agent_protocol::key::Key;
use agent_protocol::sealed::HOLDER;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;
use vocabulary::{
    ComparisonResult, ComparisonTask, HOLDER_POLL, HolderOrder, HolderReport, HolderRequest, HolderResponse,
    HolderStatus, LogIndex, LoginResponse,
};

pub(super) fn key() -> Key {
    Key::new([0xab; 32])
}

#[derive(Clone, Default)]
pub(super) struct Leader(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    index: u64,
    /// `None`: it does not lead.
    order: Option<HolderOrder>,
    watch: Option<vocabulary::WatchList>,
    comparisons: Vec<ComparisonTask>,
    reports: Vec<HolderReport>,
    /// The pause for the next response only.
    pause: Option<vocabulary::Millis>,
}

/// A request that has been read, and not yet answered.
pub(super) struct Call {
    stream: TcpStream,
    request: HolderRequest,
    reply: agent_protocol::sealed::Responder,
}

impl Call {
    pub(super) fn read(stream: TcpStream) -> Option<Call> {
        let mut reader = BufReader::new(&stream);
        let head =
            Vec::from_iter((&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()));
        assert_eq!(head.first()?, "POST /hold/n1 HTTP/1.1");
        let length =
            head.iter().find_map(|it| it.to_lowercase().strip_prefix("content-length: ")?.parse().ok())?;
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let (request, reply) = HOLDER.read_request(&body, key())?;
        Some(Call { stream, request, reply })
    }

    /// Returns when the holder has read the answer, or has gone.
    pub(super) fn answer(mut self, answer: Option<&impl serde::Serialize>) {
        let (status, body) = answer.map_or((503, vec![]), |it| (200, self.reply.respond(it).unwrap()));
        let head =
            format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
        self.stream
            .write_all(&[head.as_bytes(), &body].concat())
            .and_then(|()| self.stream.read(&mut [0]))
            .ok();
    }
}

impl Leader {
    pub(super) fn serve(&self, listener: TcpListener) {
        let leader = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let leader = leader.clone();
                std::thread::spawn(move || Call::read(stream.unwrap()).map(|call| leader.handle(call)));
            }
        });
    }

    fn handle(&self, call: Call) {
        let HolderRequest::Poll(vocabulary::HolderPoll { report, known, .. }) = call.request.clone() else {
            return call.answer(Some(&LoginResponse::Err("the storage is down".into())));
        };
        let (state, changed) = &*self.0;
        let mut state = state.lock().unwrap();
        if state.reports.last().is_none_or(|last| last.sequence < report.sequence) {
            state.reports.push(report.clone());
            changed.notify_all();
        }
        let is_known = |state: &State| known == Some(state.index.to_string());
        let waits =
            |state: &mut State| state.order.is_none() || is_known(state) && report.seen.0 == state.index;
        let (mut state, _) =
            changed.wait_timeout_while(state, Duration::from_millis(HOLDER_POLL.0), waits).unwrap();
        let pause = state.pause.take().unwrap_or_default();
        changed.notify_all();
        let answer = state.order.clone().map(|order| HolderResponse {
            replicas: vec![],
            comparisons: state.comparisons.clone(),
            watchdog: None,
            watch: state.watch.clone(),
            index: LogIndex(state.index),
            tag: state.index.to_string(),
            order: (!is_known(&state)).then_some(order),
            retry_after: pause,
            rest: None,
        });
        drop(state);
        call.answer(answer.as_ref());
    }

    /// Returns when a response has asked for this pause.
    pub(super) fn pause(&self, pause: vocabulary::Millis) {
        let mut state = self.0.0.lock().unwrap();
        state.pause = Some(pause);
        let (_state, waited) = self.0.1.wait_timeout_while(state, DEADLINE, |it| it.pause.is_some()).unwrap();
        assert!(!waited.timed_out(), "the holder has stopped polling");
    }

    pub(super) fn order(&self, order: impl Into<Option<HolderOrder>>) {
        let mut state = self.0.0.lock().unwrap();
        (state.index, state.order) = (state.index + 1, order.into());
        self.0.1.notify_all();
    }

    /// Returns the first status after the holder has looked for these services.
    #[track_caller]
    pub(super) fn watch(&self, services: Vec<vocabulary::Service>) -> HolderStatus {
        let mut state = self.0.0.lock().unwrap();
        state.index += 1;
        let revision = LogIndex(state.index);
        state.watch = Some(vocabulary::WatchList { revision, services });
        self.0.1.notify_all();
        drop(state);

        self.wait_for(|it| it.inspected == Some(revision))
    }

    /// Returns the task's first result.
    #[track_caller]
    pub(super) fn compare(&self, task: ComparisonTask) -> ComparisonResult {
        let (instance, wants_manifest) = (task.instance.clone(), task.reference.is_none());
        let mut state = self.0.0.lock().unwrap();
        (state.index, state.comparisons) = (state.index + 1, vec![task]);
        self.0.1.notify_all();
        drop(state);

        let is_result = |it: &ComparisonResult| matches!(it, ComparisonResult::Manifest(_)) == wants_manifest;
        self.wait_for(|it| it.compared.values().any(is_result)).compared.remove(&instance).unwrap()
    }

    /// The newest status, once the holder has seen the present order and the status is as wanted.
    #[track_caller]
    pub(super) fn wait_for(&self, is_wanted: impl Fn(&HolderStatus) -> bool) -> HolderStatus {
        let waits = |state: &mut State| {
            let is_current = |it: &HolderReport| state.order.is_none() || it.seen.0 == state.index;
            !state.reports.last().is_some_and(|it| is_current(it) && is_wanted(&it.status))
        };
        let (state, waited) = self.0.1.wait_timeout_while(self.0.0.lock().unwrap(), DEADLINE, waits).unwrap();
        let last = state.reports.last().cloned();
        drop(state);
        assert!(!waited.timed_out(), "the last report is {last:#?}");
        last.unwrap().status
    }

    pub(super) fn report_count(&self) -> usize {
        self.0.0.lock().unwrap().reports.len()
    }

    /// The statuses after the first `count` reports, without repeats. It waits for one more long poll, which lasts two rounds
    /// of the holder.
    #[track_caller]
    pub(super) fn statuses_since(&self, count: usize) -> Vec<HolderStatus> {
        let enough = self.report_count() + 2;
        let waits = |state: &mut State| state.reports.len() < enough;
        let (state, waited) = self.0.1.wait_timeout_while(self.0.0.lock().unwrap(), DEADLINE, waits).unwrap();
        let mut statuses = Vec::from_iter(state.reports[count..].iter().map(|it| it.status.clone()));
        drop(state);
        assert!(!waited.timed_out(), "the holder has stopped polling");
        statuses.iter().for_each(|it| it.check().unwrap());
        statuses.dedup();
        statuses
    }
}
