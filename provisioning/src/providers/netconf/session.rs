//! One NETCONF session (RFC 6241): the hello, requests and their replies, and the lock.

use super::failure::{Failure, excerpt};
use super::framing::{Decoder, Framing};
use super::settings::Datastore;
use super::ssh::{Login, Ssh};
use super::xml;
use roxmltree::Node;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use vocabulary::{Permit, Refusal};

pub(super) const BASE: &str = "urn:ietf:params:xml:ns:netconf:base:1.0";
const MONITORING: &str = "urn:ietf:params:xml:ns:yang:ietf-netconf-monitoring";
/// How long to wait for another session's lock. Lower: a fence fails because of someone's short edit. Higher: the lock of a member that
/// has frozen delays a fence for longer.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(2);
const LOCK_PAUSE: Duration = Duration::from_millis(100);
/// If netconfd reads a request together with our hello, it answers only when the next request arrives. So a session's first reading is
/// repeated after this long. Lower: a slow switch reads twice. Higher: such a login takes longer.
const REPEAT_FIRST_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Session {
    ssh: Ssh,
    decoder: Decoder,
    capabilities: Vec<String>,
    message_id: u64,
    /// False while a request is unanswered, or after a lock could not be released. Such a session must be dropped.
    pub(super) is_usable: bool,
    pub(super) deadline: Instant,
}

/// An `rpc-error` of severity `error`.
pub(super) struct RpcError {
    pub(super) tag: String,
    message: String,
    /// The session that holds the lock.
    holder: Option<u32>,
}

pub(super) type Reply<T> = Result<T, RpcError>;

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.tag, self.message)
    }
}

impl RpcError {
    /// Whether another session's lock or uncommitted changes are in the way.
    pub(super) fn is_busy(&self) -> bool {
        ["lock-denied", "in-use", "resource-denied"].contains(&self.tag.as_str())
    }

    pub(super) fn refusal(&self) -> Failure {
        let next = match self.tag.as_str() {
            _ if self.is_busy() => "end the session that locks the switch, and commit or discard its changes",
            "access-denied" => "check the account's rights",
            _ => "see the switch's log",
        };
        Failure::Refused(Refusal::DeviceRefused(format!("{self}; {next}")))
    }
}

impl Session {
    pub(super) async fn open(login: &Login, deadline: Instant) -> Result<Session, Failure> {
        let ssh = timeout_at(deadline, Ssh::start(login)).await.map_err(|_| Failure::timed_out())??;
        let decoder = Decoder::default();
        let mut session =
            Session { ssh, decoder, capabilities: vec![], message_id: 0, is_usable: true, deadline };
        let hello = format!(
            "<hello xmlns=\"{BASE}\"><capabilities><capability>urn:ietf:params:netconf:base:1.0</capability>\
             <capability>urn:ietf:params:netconf:base:1.1</capability></capabilities></hello>"
        );
        let hello = session.exchange(&session.frame(&hello), None).await?;
        let hello = xml::parse(&hello)?;
        let announced = xml::values(hello.root(), "hello/capabilities/capability");
        let shortened = announced.iter().map(|it| it.strip_prefix("urn:ietf:params:netconf:").unwrap_or(it));
        session.capabilities = shortened.map(str::to_owned).collect();
        if session.capabilities.iter().any(|it| it == "base:1.1") {
            session.decoder.framing = Framing::Chunked;
        } else if !session.capabilities.iter().any(|it| it == "base:1.0") {
            return Err(Failure::Garbled("the hello announces neither NETCONF 1.0 nor 1.1".to_owned()));
        }
        Ok(session)
    }

    /// Whether the switch has announced a capability such as `candidate`.
    pub(super) fn has(&self, capability: &str) -> bool {
        self.capabilities.iter().any(|it| it.starts_with(&format!("capability:{capability}:")))
    }

    /// Whether the switch has announced a YANG model whose namespace begins with this.
    pub(super) fn has_model(&self, namespace: &str) -> bool {
        self.capabilities.iter().any(|it| it.starts_with(namespace))
    }

    pub(super) fn has_test_only(&self) -> bool {
        self.capabilities.iter().any(|it| it.starts_with("capability:validate:1.1"))
    }

    /// The operation that writes `config`, all or nothing if the switch can do that.
    pub(super) fn edit_config(&self, datastore: Datastore, test_option: &str, config: &str) -> String {
        let rolls_back = self.has("rollback-on-error");
        let error_option = if rolls_back { "<error-option>rollback-on-error</error-option>" } else { "" };
        format!("<edit-config>{}{test_option}{error_option}{config}</edit-config>", datastore.target())
    }

    fn frame(&self, message: &str) -> String {
        self.decoder.framing.encode(&format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>{message}"))
    }

    /// Writes the framed request, which may be empty, and reads one message.
    async fn exchange(&mut self, request: &str, permit: Option<&dyn Permit>) -> Result<String, Failure> {
        let exchange = self.ssh.exchange(request.as_bytes(), &mut self.decoder, permit);
        let reply = timeout_at(self.deadline, exchange).await.map_err(|_| Failure::timed_out())??;
        // A description in another encoding must not prevent a fence.
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Sends an operation. `read` receives the element `rpc-reply`, unless it has an error.
    pub(super) async fn rpc<T>(
        &mut self,
        operation: &str,
        permit: Option<&dyn Permit>,
        read: impl FnOnce(Node) -> Option<T>,
    ) -> Result<Reply<T>, Failure> {
        self.message_id += 1;
        self.is_usable = false;
        let id = self.message_id.to_string();
        let request = self.frame(&format!("<rpc xmlns=\"{BASE}\" message-id=\"{id}\">{operation}</rpc>"));
        let mut reply = self.exchange(&request, permit).await?;
        // The late reply to a first request that `get` has repeated.
        if self.message_id == 2 && xml::parse(&reply)?.root_element().attribute("message-id") == Some("1") {
            reply = self.exchange("", permit).await?;
        }
        let reply = xml::parse(&reply)?;
        let reply = reply.root_element();
        if reply.tag_name().name() != "rpc-reply" || reply.attribute("message-id") != Some(&id) {
            return Err(Failure::Garbled(format!("it is not the reply to request {id}")));
        }
        // Some switches put errors inside an element of their own, and `ok` beside it.
        let mut errors = reply.descendants().filter(|it| it.tag_name().name() == "rpc-error");
        let reply = match errors.find(|it| xml::value(*it, "error-severity") != Some("warning")) {
            Some(error) => Err(RpcError {
                tag: excerpt(xml::value(error, "error-tag").unwrap_or("operation-failed")),
                message: excerpt(xml::value(error, "error-message").unwrap_or("no message")),
                holder: xml::value(error, "error-info/session-id").and_then(|it| it.parse().ok()),
            }),
            None => Ok(read(reply).ok_or_else(|| Failure::Garbled("the reply has no result".to_owned()))?),
        };
        self.is_usable = true;
        Ok(reply)
    }

    /// Reads configuration and state. `read` receives the element `data`.
    pub(super) async fn get<T>(
        &mut self,
        filter: &str,
        mut read: impl FnMut(Node) -> T,
    ) -> Result<Reply<T>, Failure> {
        let get = format!("<get><filter type=\"subtree\">{filter}</filter></get>");
        let mut read = |reply: Node| xml::all(reply, "data").pop().map(&mut read);
        if self.message_id == 0
            && let Ok(reply) = timeout(REPEAT_FIRST_AFTER, self.rpc(&get, None, &mut read)).await
        {
            return reply;
        }
        self.rpc(&get, None, read).await
    }

    /// Sends an operation whose result is `ok`, or only warnings.
    pub(super) async fn command(
        &mut self,
        operation: &str,
        permit: Option<&dyn Permit>,
    ) -> Result<Reply<()>, Failure> {
        let is_ok = |reply: Node| ["ok", "rpc-error"].iter().any(|it| !xml::all(reply, it).is_empty());
        self.rpc(operation, permit, |reply| is_ok(reply).then_some(())).await
    }

    pub(super) async fn try_lock(&mut self, datastore: Datastore) -> Result<Reply<()>, Failure> {
        self.command(&format!("<lock>{}</lock>", datastore.target()), None).await
    }

    /// Locks the datastore. If a session of the same user keeps the lock, it is a former leader's, and is ended.
    pub(super) async fn lock(
        &mut self,
        datastore: Datastore,
        user: &str,
        permit: &dyn Permit,
    ) -> Result<(), Failure> {
        let end = Instant::now() + LOCK_WAIT_MAX;
        let denied = loop {
            match self.try_lock(datastore).await? {
                Ok(()) => return Ok(()),
                Err(error) if error.tag == "lock-denied" && Instant::now() < end => sleep(LOCK_PAUSE).await,
                Err(error) => break error,
            }
        };
        let Some(holder) = denied.holder else { return Err(denied.refusal()) };
        let filter = format!("<netconf-state xmlns=\"{MONITORING}\"><sessions/></netconf-state>");
        let is_ours = |session: Node| {
            xml::value(session, "session-id") == Some(&holder.to_string())
                && xml::value(session, "username") == Some(user)
        };
        let found = self
            .get(&filter, |data| xml::all(data, "netconf-state/sessions/session").into_iter().any(is_ours));
        if !matches!(found.await?, Ok(true)) {
            return Err(denied.refusal());
        }
        let kill = format!("<kill-session><session-id>{holder}</session-id></kill-session>");
        self.command(&kill, Some(permit)).await?.map_err(|_| denied.refusal())?;
        self.try_lock(datastore).await?.map_err(|error| error.refusal())
    }

    /// Discards what is not committed, and releases the lock. If that fails, dropping the session does both (RFC 6241, 8.3.5.2).
    pub(super) async fn unlock(&mut self, datastore: Datastore) {
        let unlock = format!("<unlock>{}</unlock>", datastore.target());
        let discard = (datastore == Datastore::Candidate).then_some("<discard-changes/>");
        for step in discard.into_iter().chain([unlock.as_str()]) {
            self.is_usable = self.is_usable && matches!(self.command(step, None).await, Ok(Ok(())));
        }
    }
}
