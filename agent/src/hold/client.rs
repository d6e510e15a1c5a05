//! Polls the members for the leader's orders to this node, and reports the holder's status to them.
//!
//! Each member has its own polling threads, so a dead leader delays nothing and a new leader is reached at once.

pub(super) mod fence_peer;

use super::exchange::{HolderExchange, PollRequest};
use super::{log_line, spawn};
use crate::config::Config;
use crate::heartbeat::learner::read_roster;
use crate::protocol::key::Key;
use crate::protocol::sealed::{HOLDER, RequestNumber};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::thread::sleep;
use std::time::{Duration, Instant};
use vocabulary::{HOLDER_POLL, HolderRequest, HolderResponse, LoginResponse, NodeId, StorageLogin, Volume};

/// Response timeout. Lower: a busy leader never responds in time. Higher: a dead connection is noticed later.
const RESPONSE_MAX: Duration = Duration::from_millis(HOLDER_POLL.0 + 2_000);
/// Timeout for a login request, for which the leader queries the storage.
const LOGIN_MAX: Duration = Duration::from_secs(10);
/// Minimum time between the starts of two polls that return no change. It doubles with each consecutive error.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Upper limit of the doubling pause, unless the leader has asked for longer ones. Higher: a member that has just started and become leader is reached later.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After a pause, the member that answered last is polled this much earlier than the others. If it answers again, they are not polled.
/// The leader's deadlines allow for one [`HOLDER_POLL`].
const LEADER_HEAD_START: Duration = Duration::from_millis(HOLDER_POLL.0);
const ROSTER_EVERY: Duration = Duration::from_secs(5);
/// A missing leader is logged after this long. An election takes less.
const NO_LEADER_AFTER: Duration = Duration::from_secs(5);

pub(super) struct Client {
    node: NodeId,
    key: Key,
    exchange: Arc<HolderExchange>,
    members: Mutex<BTreeMap<SocketAddr, Arc<MemberClient>>>,
}

struct MemberClient {
    url: String,
    key: Key,
    http: ureq::Agent,
    /// The time of the member's last response, and the latest error since then.
    contact: Mutex<(Option<Instant>, Option<String>)>,
}

/// The members that are configured, and those that the agent has learnt of since.
struct MemberAddresses {
    configured: BTreeSet<SocketAddr>,
    roster_file: PathBuf,
}

impl MemberAddresses {
    fn of(config: &Config) -> MemberAddresses {
        let configured = config.paths.iter().flat_map(|it| it.members.clone()).collect();
        MemberAddresses { configured, roster_file: config.members_file.clone() }
    }

    fn read(&self, key: &Key) -> BTreeSet<SocketAddr> {
        let learnt = read_roster(&self.roster_file, key).members.into_values().flatten();
        learnt.chain(self.configured.iter().copied()).collect()
    }
}

impl Client {
    pub(super) fn start(config: &Config, exchange: Arc<HolderExchange>) -> Arc<Client> {
        let (node, key, addresses) = (config.node.clone(), config.key.clone(), MemberAddresses::of(config));
        let client = Arc::new(Client { node, key, exchange, members: Mutex::default() });
        let own = client.clone();
        spawn("members", move || {
            let mut had_leader = true;
            loop {
                own.set_members(&addresses.read(&own.key));
                sleep(ROSTER_EVERY);
                let errors = own.errors_without_leader();
                match &errors {
                    Some(errors) if had_leader => {
                        log_line(format_args!("no leader answers; starting nothing new ({errors})"));
                    }
                    None if !had_leader => log_line(format_args!("a leader answers again")),
                    Some(_) | None => {}
                }
                had_leader = errors.is_none();
            }
        });
        client
    }

    fn members(&self) -> BTreeMap<SocketAddr, Arc<MemberClient>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn member_addresses(&self) -> Vec<IpAddr> {
        self.members().keys().map(SocketAddr::ip).collect()
    }

    /// Replaces the set of polled members. The threads of a removed member end by themselves.
    fn set_members(&self, addresses: &BTreeSet<SocketAddr>) {
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|address, _| addresses.contains(address));
        for address in addresses {
            members.entry(*address).or_insert_with(|| {
                let member = Arc::new(MemberClient::new(*address, &self.node, &self.key));
                for (name, work) in [("poll", keep_polling as fn(&_, &_)), ("report", keep_reporting)] {
                    let (member, exchange) = (Arc::downgrade(&member), self.exchange.clone());
                    spawn(name, move || work(&member, &exchange));
                }
                member
            });
        }
    }

    /// Returns each member's last error, if no member has responded recently.
    fn errors_without_leader(&self) -> Option<String> {
        let pause = self.exchange.pause();
        let error = |(address, member): (SocketAddr, Arc<MemberClient>)| {
            let (responded, error) = member.contact.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let is_silent = responded.is_none_or(|at| at.elapsed() > NO_LEADER_AFTER + pause);
            is_silent.then(|| format!("{address}: {}", error.as_deref().unwrap_or("no answer")))
        };
        Some(self.members().into_iter().map(error).collect::<Option<Vec<_>>>()?.join("; "))
    }

    /// Sends the request to all members, and returns the first response.
    pub(super) fn login(&self, volume: &Volume, request: LoginRequest) -> Result<StorageLogin, String> {
        let ((responded, responses), number) = (mpsc::channel(), self.exchange.next_number());
        for member in self.members().into_values() {
            let (responded, request) = (responded.clone(), request(volume.clone()));
            // Sending fails once another member has responded.
            spawn("login", move || {
                drop(responded.send(member.send::<LoginResponse>(&request, number, LOGIN_MAX)));
            });
        }
        drop(responded);
        let response = responses.into_iter().find_map(Result::ok);
        response
            .unwrap_or_else(|| Err("no leader answers; check `hactl status`".to_owned()))
            .map_err(|reason| format!("cannot get the address of volume {}: {reason}", volume.volume))
    }
}

/// [`HolderRequest::Login`] or [`HolderRequest::Connect`].
pub(crate) type LoginRequest = fn(Volume) -> HolderRequest;

impl MemberClient {
    fn new(address: SocketAddr, node: &NodeId, key: &Key) -> MemberClient {
        let (url, http) = (format!("http://{address}/hold/{node}"), crate::protocol::http::client());
        MemberClient { url, key: key.clone(), http, contact: Mutex::default() }
    }

    fn send<T: DeserializeOwned>(
        &self,
        request: &HolderRequest,
        number: RequestNumber,
        limit: Duration,
    ) -> Result<T, String> {
        HOLDER
            .call(&self.http, &self.url, &self.key, (request, Some(number)), limit)
            .map_err(|error| error.to_string())
    }

    /// Returns whether the response has a different log index than the request, or `None` if there is no response.
    fn poll(&self, exchange: &HolderExchange, request: &PollRequest, known: Option<String>) -> Option<bool> {
        let poll = HolderRequest::Poll { report: request.report.clone(), known };
        let number = RequestNumber { boot: request.report.boot, sequence: request.report.sequence };
        let response = self.send::<HolderResponse>(&poll, number, RESPONSE_MAX);
        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        let response = response.map_err(|error| contact.1 = Some(error)).ok()?;
        *contact = (Some(Instant::now()), None);
        let has_changed = response.index != request.report.seen;
        exchange.accept(request, response);
        Some(has_changed)
    }
}

/// Keeps one long poll open, except while the leader has asked for a pause.
fn keep_polling(member: &Weak<MemberClient>, exchange: &HolderExchange) {
    let (mut pause, mut has_answered) = (PAUSE_MIN, false);
    loop {
        if exchange.wait_out_pause(if has_answered { Duration::ZERO } else { LEADER_HEAD_START }) {
            pause = PAUSE_MIN;
        }
        let Some(member) = member.upgrade() else { return };
        let (request, start) = (exchange.request(None), Instant::now());
        let has_changed = member.poll(exchange, &request, request.known.as_ref().map(|it| it.tag.clone()));
        has_answered = has_changed.is_some();
        let requested = exchange.pause();
        pause = match has_changed {
            Some(true) => Duration::ZERO,
            Some(false) => PAUSE_MIN,
            None => (pause * 2).clamp(PAUSE_MIN, PAUSE_MAX.max(requested)),
        };
        exchange.back_off(pause.saturating_sub(start.elapsed()), requested);
    }
}

/// Sends each new status at once. If that fails, the next long poll carries it.
fn keep_reporting(member: &Weak<MemberClient>, exchange: &HolderExchange) {
    let mut request = exchange.request(None);
    loop {
        request = exchange.request(Some(&request.report.status));
        let Some(member) = member.upgrade() else { return };
        member.poll(exchange, &request, None);
    }
}
