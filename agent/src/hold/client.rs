//! Sends the members the polls and hellos that the holder's [`Link`](holder::Link) asks for, and requests logins.
//!
//! Each request has its own thread, so a dead member delays no other.

pub(super) mod fence_peer;
mod hellos;

use super::exchange::HolderExchange;
use super::{log_line, now, spawn};
use crate::client::sealed;
use crate::config::Config;
use crate::heartbeat::learner::read_roster;
use agent_protocol::heartbeat::NodeTag;
use agent_protocol::key::Key;
use agent_protocol::sealed::{HOLDER, RequestNumber};
use hellos::HelloSockets;
use holder::{RESPONSE_MAX, SentPoll};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::sleep;
use std::time::{Duration, Instant};
use vocabulary::{HolderRequest, HolderResponse, LoginResponse, NodeId, StorageLogin, Volume};

/// Timeout for a login request, for which the leader queries the storage.
const LOGIN_MAX: Duration = Duration::from_secs(10);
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
        spawn("sender", move || own.keep_sending());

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

    fn set_members(&self, addresses: &BTreeSet<SocketAddr>) {
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.retain(|address, _| addresses.contains(address));
        for address in addresses {
            members
                .entry(*address)
                .or_insert_with(|| Arc::new(MemberClient::new(*address, &self.node, &self.key)));
        }
        self.exchange.set_members(addresses);
    }

    fn keep_sending(&self) {
        let mut sockets =
            HelloSockets::new(NodeTag::of(self.node.as_str()), self.key.clone(), self.exchange.clone());
        loop {
            let outgoing = self.exchange.next_outgoing();
            let members = self.members();

            if let Some(hello) = outgoing.hello {
                members.keys().for_each(|address| sockets.send(&hello, *address));
            }
            for sent in outgoing.polls {
                let (member, exchange) = (members.get(&sent.to).cloned(), self.exchange.clone());
                spawn("poll", move || exchange.finish(&sent, member.and_then(|it| it.poll(&sent))));
            }
        }
    }

    /// Returns each member's last error, if the holder has been polling and no member has responded.
    fn errors_without_leader(&self) -> Option<String> {
        let polling_for = Duration::from_millis(now().0.saturating_sub(self.exchange.quiet_until().0));
        if polling_for < NO_LEADER_AFTER {
            return None;
        }

        let error = |(address, member): (SocketAddr, Arc<MemberClient>)| {
            let (responded, error) = member.contact.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let is_silent = responded.is_none_or(|at| error.is_some() && at.elapsed() > NO_LEADER_AFTER);
            is_silent.then(|| format!("{address}: {}", error.as_deref().unwrap_or("no answer")))
        };
        Some(self.members().into_iter().map(error).collect::<Option<Vec<_>>>()?.join("; "))
    }

    pub(super) fn login(&self, volume: &Volume, request: LoginRequest) -> Result<StorageLogin, String> {
        let (members, number) = (self.members().into_values(), self.exchange.next_number());
        ask_leader::<LoginResponse>(members, &request(volume.clone()), number, LOGIN_MAX)
            .flatten()
            .map_err(|reason| format!("cannot get the address of volume {}: {reason}", volume.volume))
    }
}

/// Asks all members at once. Only the leader responds.
fn ask_leader<Response: DeserializeOwned + Send + 'static>(
    members: impl Iterator<Item = Arc<MemberClient>>,
    request: &HolderRequest,
    number: RequestNumber,
    limit: Duration,
) -> Result<Response, String> {
    let (responded, responses) = mpsc::channel();
    for member in members {
        let (responded, request) = (responded.clone(), request.clone());
        // Sending fails once another member has responded.
        spawn("request", move || drop(responded.send(member.send(&request, number, limit))));
    }
    drop(responded);

    let mut errors = BTreeSet::new();
    for response in responses {
        match response {
            Ok(response) => return Ok(response),
            Err(error) => drop(errors.insert(error)),
        }
    }
    Err(format!("no leader answers ({}); check `hactl status`", Vec::from_iter(errors).join("; ")))
}

/// [`HolderRequest::Login`] or [`HolderRequest::Connect`].
pub(crate) type LoginRequest = fn(Volume) -> HolderRequest;

impl MemberClient {
    fn new(address: SocketAddr, node: &NodeId, key: &Key) -> MemberClient {
        let (url, http) = (format!("http://{address}/hold/{node}"), crate::client::http::client());
        MemberClient { url, key: key.clone(), http, contact: Mutex::default() }
    }

    fn send<T: DeserializeOwned>(
        &self,
        request: &HolderRequest,
        number: RequestNumber,
        limit: Duration,
    ) -> Result<T, String> {
        sealed::call(HOLDER, &self.http, &self.url, &self.key, (request, Some(number)), limit)
            .map_err(|error| error.to_string())
    }

    fn poll(&self, sent: &SentPoll<SocketAddr>) -> Option<HolderResponse> {
        let number = RequestNumber { boot: sent.poll.report.boot, sequence: sent.poll.report.sequence };
        let request = HolderRequest::Poll(sent.poll.clone());
        let response = self.send(&request, number, Duration::from_millis(RESPONSE_MAX.0));

        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        let response = response.map_err(|error| contact.1 = Some(error)).ok()?;
        *contact = (Some(Instant::now()), None);
        Some(response)
    }
}
