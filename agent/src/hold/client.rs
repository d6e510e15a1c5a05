//! Asks the members for orders, and tells them the status.
//!
//! Every member is asked all the time, by threads of its own, so a dead leader delays nothing and a new one is heard at once.

use super::exchange::{Exchange, Request};
use super::{say, spawn};
use crate::config::Config;
use crate::key::Key;
use crate::learner::read_roster;
use crate::sealed::HOLDER;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::thread::sleep;
use std::time::{Duration, Instant};
use vocabulary::{HOLDER_POLL, HolderAnswer, HolderRequest, LoginAnswer, NodeId, Volume, VolumeLogin};

/// Lower: a busy leader is never heard. Higher: a connection that has died is noticed later.
const ANSWER_MAX: Duration = Duration::from_millis(HOLDER_POLL.0 + 2_000);
/// The leader asks the storage for a login.
const LOGIN_MAX: Duration = Duration::from_secs(10);
/// The least time between the starts of two polls that bring nothing; it doubles with each error in a row.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Higher: a member that has just started, and leads, is heard later.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const ROSTER_EVERY: Duration = Duration::from_secs(5);
/// The log says so after this long without a leader. An election takes less.
const NO_LEADER_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Client {
    node: NodeId,
    key: Key,
    exchange: Arc<Exchange>,
    members: Mutex<BTreeMap<SocketAddr, Arc<Member>>>,
}

struct Member {
    url: String,
    key: Key,
    http: ureq::Agent,
    /// When it last answered, and why it has not since.
    contact: Mutex<(Option<Instant>, Option<String>)>,
}

impl Client {
    pub(super) fn start(config: &Config, exchange: Arc<Exchange>) -> Arc<Client> {
        let (node, key, file) = (config.node.clone(), config.key.clone(), config.members_file.clone());
        let client = Arc::new(Client { node, key, exchange, members: Mutex::default() });
        let configured = BTreeSet::from_iter(config.paths.iter().flat_map(|it| it.members.clone()));
        let own = client.clone();
        spawn("members", move || {
            let mut had_leader = true;
            loop {
                let learnt = read_roster(&file, &own.key).members.into_values().flatten();
                own.set_members(&learnt.chain(configured.iter().copied()).collect());
                sleep(ROSTER_EVERY);
                let errors = own.errors_without_leader();
                match &errors {
                    Some(errors) if had_leader => {
                        say(format_args!("no leader answers; starting nothing new ({errors})"));
                    }
                    None if !had_leader => say(format_args!("a leader answers again")),
                    Some(_) | None => {}
                }
                had_leader = errors.is_none();
            }
        });
        client
    }

    fn members(&self) -> BTreeMap<SocketAddr, Arc<Member>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The threads of a member that is dropped end by themselves.
    fn set_members(&self, addresses: &BTreeSet<SocketAddr>) {
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|address, _| addresses.contains(address));
        for address in addresses {
            members.entry(*address).or_insert_with(|| {
                let (url, key) = (format!("http://{address}/hold/{}", self.node), self.key.clone());
                let member =
                    Arc::new(Member { url, key, http: crate::standby::http(), contact: Mutex::default() });
                for (name, work) in [("poll", keep_polling as fn(&_, &_)), ("report", keep_reporting)] {
                    let (member, exchange) = (Arc::downgrade(&member), self.exchange.clone());
                    spawn(name, move || work(&member, &exchange));
                }
                member
            });
        }
    }

    /// What each member said last, if none has answered lately.
    fn errors_without_leader(&self) -> Option<String> {
        let error = |(address, member): (SocketAddr, Arc<Member>)| {
            let (answered, error) = member.contact.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let is_silent = answered.is_none_or(|at| at.elapsed() > NO_LEADER_AFTER);
            is_silent.then(|| format!("{address}: {}", error.as_deref().unwrap_or("no answer")))
        };
        Some(self.members().into_iter().map(error).collect::<Option<Vec<_>>>()?.join("; "))
    }

    /// Asks all members, and takes the first answer.
    pub(super) fn login(&self, volume: &Volume) -> Result<VolumeLogin, String> {
        let (answered, answers) = mpsc::channel();
        for member in self.members().into_values() {
            let (answered, request) = (answered.clone(), HolderRequest::Login(volume.clone()));
            // Sending fails once another member has answered.
            spawn("login", move || drop(answered.send(member.ask::<LoginAnswer>(&request, LOGIN_MAX))));
        }
        drop(answered);
        let answer = answers.into_iter().find_map(Result::ok);
        answer
            .unwrap_or_else(|| Err("no leader answers; check `hactl status`".to_owned()))
            .map_err(|why| format!("cannot get the address of volume {}: {why}", volume.volume))
    }
}

impl Member {
    fn ask<T: DeserializeOwned>(&self, request: &HolderRequest, limit: Duration) -> Result<T, String> {
        HOLDER.ask(&self.http, &self.url, &self.key, request, limit).map_err(|error| error.to_string())
    }

    /// `None` without an answer; else whether it differs from what the request knew.
    fn poll(&self, exchange: &Exchange, request: &Request, known: Option<String>) -> Option<bool> {
        let poll = HolderRequest::Poll { report: request.report.clone(), known };
        let answer = self.ask::<HolderAnswer>(&poll, ANSWER_MAX);
        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = answer.map_err(|error| contact.1 = Some(error)).ok()?;
        *contact = (Some(Instant::now()), None);
        let is_news = answer.index != request.report.seen;
        exchange.accept(request, answer);
        Some(is_news)
    }
}

/// Keeps one long poll open.
fn keep_polling(member: &Weak<Member>, exchange: &Exchange) {
    let mut pause = PAUSE_MIN;
    while let Some(member) = member.upgrade() {
        let (request, start) = (exchange.request(None), Instant::now());
        pause = match member.poll(exchange, &request, request.known.as_ref().map(|it| it.tag.clone())) {
            Some(true) => Duration::ZERO,
            Some(false) => PAUSE_MIN,
            None => (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX),
        };
        sleep(pause.saturating_sub(start.elapsed()));
    }
}

/// Sends each new status at once. If that fails, the next long poll carries it.
fn keep_reporting(member: &Weak<Member>, exchange: &Exchange) {
    let mut request = exchange.request(None);
    loop {
        request = exchange.request(Some(&request.report.status));
        let Some(member) = member.upgrade() else { return };
        member.poll(exchange, &request, None);
    }
}
