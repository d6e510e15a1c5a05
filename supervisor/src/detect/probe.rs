//! Probes a node over the network: whether its kernel is alive (TCP connect, ICMP echo), and whether its service works (HTTP).
//!
//! A silent agent does not mean a dead machine. A reply from the kernel proves that it is alive, and no reply is evidence that it is
//! dead. Local failures (no route, no descriptor, no permission) never count as silence.

mod http;
mod ping;
pub(crate) mod queue;
mod recent;
mod reply;
mod tcp;

pub use ping::may_ping;

use fencing::PowerDriver;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use policies::{HttpUrl, Millis, Probe, ProbeFault};
use recent::RecentErrors;
use reply::PacketReply;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};
use transport::resolver;

/// Tolerance for comparing a watchdog's age with the node's silence: a BMC counts in tenths of a second, and is read after the silence was
/// measured.
const WATCHDOG_TOLERANCE: Millis = Millis(200);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResponse {
    /// The node replied. For a kernel probe, a rejection also counts.
    Replied,
    /// Probes were sent, and none got a reply.
    NoReply,
    /// The probes were inconclusive. The text has the details, for the log.
    Inconclusive(ProbeFault, String),
}

impl ProbeResponse {
    /// For [`policies::Input::Asked`].
    pub fn replied(&self) -> Result<bool, ProbeFault> {
        match self {
            ProbeResponse::Replied => Ok(true),
            ProbeResponse::NoReply => Ok(false),
            ProbeResponse::Inconclusive(fault, _) => Err(*fault),
        }
    }

    /// Ranks probe responses; the highest wins. An unusable probe ranks lowest. Evidence that this member is cut off outranks other probes'
    /// silence.
    fn weight(&self) -> (u8, Option<ProbeFault>) {
        match self {
            ProbeResponse::Replied => (3, None),
            ProbeResponse::Inconclusive(fault, _) => {
                (if fault.explains_silence() { 2 } else { 0 }, Some(*fault))
            }
            ProbeResponse::NoReply => (1, None),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbePurpose {
    /// Whether the node's service works. If the inventory names an HTTP address, only that one is probed.
    Service,
    /// Whether the node's kernel is alive. Uses every method that the inventory names.
    Kernel,
}

/// One method in a node's `probe` setting.
#[derive(Clone, Copy)]
enum ProbeMethod<'a> {
    Http(&'a HttpUrl),
    Tcp(&'a str),
    Ping(&'a str),
}

impl ProbeMethod<'_> {
    fn target(&self) -> &str {
        match self {
            ProbeMethod::Http(url) => url.authority(),
            ProbeMethod::Tcp(target) | ProbeMethod::Ping(target) => target,
        }
    }

    async fn resolve(self) -> std::io::Result<Vec<SocketAddr>> {
        match self {
            ProbeMethod::Http(url) => {
                resolver::resolve_with(resolver::Priority::Probe, url.host(), url.port()).await
            }
            ProbeMethod::Tcp(address) => {
                resolver::resolve_address_with(resolver::Priority::Probe, address).await
            }
            ProbeMethod::Ping(host) => resolver::resolve_with(resolver::Priority::Probe, host, 0).await,
        }
    }
}

/// Sends one member's probes.
#[derive(Debug, Default)]
pub struct Prober {
    recent: Mutex<RecentErrors>,
}

impl Prober {
    /// Sends `count` probes, one each `interval`, by every applicable method. Returns at the first reply, or one interval after the
    /// last probe.
    pub async fn probe(
        &self,
        probe: &Probe,
        purpose: ProbePurpose,
        count: u32,
        interval: Duration,
    ) -> ProbeResponse {
        let start = Instant::now();
        let mut methods: Vec<ProbeMethod> = probe.http.iter().map(ProbeMethod::Http).collect();
        if purpose == ProbePurpose::Kernel || methods.is_empty() {
            methods.extend(probe.tcp.as_deref().map(ProbeMethod::Tcp));
            methods.extend(probe.icmp.as_deref().map(ProbeMethod::Ping));
        }
        let mut attempts = FuturesUnordered::new();
        for turn in 0..count {
            for &method in &methods {
                // The TCP port is usually that of SSH, which logs every connection. A node that answers the first ping gets none.
                let waits_for_ping = matches!(method, ProbeMethod::Tcp(_)) && probe.icmp.is_some();
                let delay = if waits_for_ping { interval / 2 } else { Duration::ZERO };

                attempts.push(async move {
                    sleep_until(start + (interval * turn).max(delay)).await;
                    // A member that was stalled still waits for the reply: its own delay must not count as silence.
                    let deadline = (start + interval * count).max(Instant::now() + interval);
                    self.probe_once(method, purpose, deadline).await
                });
            }
        }
        let mut responses = vec![];
        while let Some(response) = attempts.next().await {
            if response == ProbeResponse::Replied {
                return response;
            }
            responses.push(response);
        }
        responses.into_iter().max_by_key(ProbeResponse::weight).unwrap_or(ProbeResponse::NoReply)
    }

    /// Tries each address of a host name in turn.
    async fn probe_once(
        &self,
        method: ProbeMethod<'_>,
        purpose: ProbePurpose,
        deadline: Instant,
    ) -> ProbeResponse {
        let inconclusive = |fault, reason: &str| {
            ProbeResponse::Inconclusive(fault, format!("probe {}: {reason}", method.target()))
        };
        let began = Instant::now();
        let addresses = match timeout_at(deadline + resolver::REFRESH_WAIT_MAX, method.resolve()).await {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(error)) => return inconclusive(ProbeFault::Unresolved, &error.to_string()),
            Err(_) => return inconclusive(ProbeFault::Unresolved, "no reply from the name server"),
        };
        // Time spent on name resolution must not count as silence.
        let deadline = deadline + began.elapsed();
        let service = if let (ProbeMethod::Http(url), ProbePurpose::Service) = (method, purpose) {
            Some(url)
        } else {
            None
        };
        let mut found = inconclusive(ProbeFault::Unresolved, "the name has no address");
        for to in addresses {
            let (reply, stream) = self.send(method, to, deadline).await;
            if let (Some(url), Some(stream)) = (service, stream) {
                return if http::is_healthy(url, stream, deadline).await {
                    ProbeResponse::Replied
                } else {
                    ProbeResponse::NoReply
                };
            }
            found = match reply {
                PacketReply::Alive | PacketReply::Rejected if service.is_none() => {
                    return ProbeResponse::Replied;
                }
                PacketReply::Returned(fault, reason) | PacketReply::Unsent(fault, reason)
                    if found != ProbeResponse::NoReply =>
                {
                    inconclusive(fault, &reason)
                }
                PacketReply::Alive
                | PacketReply::Rejected
                | PacketReply::Nothing
                | PacketReply::Returned(..)
                | PacketReply::Unsent(..) => ProbeResponse::NoReply,
            };
        }
        found
    }

    async fn send(
        &self,
        method: ProbeMethod<'_>,
        mut to: SocketAddr,
        deadline: Instant,
    ) -> (PacketReply, Option<TcpStream>) {
        to.set_ip(to.ip().to_canonical());
        let sending = async {
            match method {
                ProbeMethod::Http(_) | ProbeMethod::Tcp(_) => tcp::connect(to).await,
                ProbeMethod::Ping(_) => ping::echo(to).await.map(|reply| (reply, None)),
            }
        };
        let (reply, stream) = match timeout_at(deadline, sending).await {
            Ok(Ok(replied)) => replied,
            Ok(Err(error)) => (PacketReply::unsent(&error), None),
            Err(_) => (PacketReply::Nothing, None),
        };
        let mut recent = self.recent.lock();
        (recent.explain(to, reply, Instant::now()), stream)
    }
}

/// Combines a kernel probe with the node's watchdog, read from its BMC within `limit`. A watchdog that was fed after the node fell silent
/// proves that the node is alive. An unfed or unreadable watchdog proves nothing: it is fed once a second, and only while members receive
/// the node's heartbeats.
pub async fn with_watchdog(
    kernel: impl Future<Output = ProbeResponse>,
    watchdog: Option<Arc<impl PowerDriver>>,
    silent: Millis,
    limit: Duration,
) -> ProbeResponse {
    let fed = async {
        let fed = watchdog?.watchdog_age(Instant::now() + limit).await.ok()??;
        (fed.0 + WATCHDOG_TOLERANCE.0 < silent.0).then_some(())
    };
    let (mut fed, mut kernel) = (pin!(fed), pin!(kernel));
    tokio::select! {
        response = &mut kernel => match response {
            ProbeResponse::Replied => ProbeResponse::Replied,
            response @ (ProbeResponse::NoReply | ProbeResponse::Inconclusive(..)) => fed.await.map_or(response, |()| ProbeResponse::Replied),
        },
        fed = &mut fed => match fed {
            Some(()) => ProbeResponse::Replied,
            None => kernel.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fencing::{DriverError, PowerCommand, PowerStatus};
    use policies::Permit;
    use socket2::{Domain, Socket, Type};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    /// Long enough for a loaded machine.
    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn run_probe(
        probe: &Probe,
        purpose: ProbePurpose,
        count: u32,
        interval: Duration,
    ) -> ProbeResponse {
        Prober::default().probe(probe, purpose, count, interval).await
    }

    /// Starts a listener that sends this response to every request, and returns a probe for its address.
    async fn serve(at: &str, response: &'static [u8]) -> (Probe, JoinSet<()>) {
        let listener = TcpListener::bind(at).await.unwrap();
        let url = format!("http://{}/healthz?deep=1", listener.local_addr().unwrap());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![];
                while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.unwrap_or(0) > 0
                {
                }
                assert!(request.starts_with(b"GET /healthz?deep=1 HTTP/1.1\r\n"));
                // The client may already have closed the connection.
                stream.write_all(response).await.unwrap_or_default();
            }
        });
        (Probe { http: Some(url.parse().unwrap()), ..Probe::default() }, tasks)
    }

    #[tokio::test]
    async fn every_status_below_500_is_the_answer_of_a_node_that_works() {
        for response in [
            &b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"[..],
            b"HTTP/1.1 204 No Content\r\n\r\n",
            b"HTTP/1.1 301 Moved\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n",
            b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
            b"HTTP/1.0 401 Who are you\r\n\r\n",
            // The body is not waited for.
            b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n",
        ] {
            let (probe, _listening) = serve("127.0.0.1:0", response).await;
            let found = run_probe(&probe, ProbePurpose::Service, 1, TIMEOUT).await;
            assert_eq!(found, ProbeResponse::Replied, "{}", String::from_utf8_lossy(response));
        }
    }

    #[tokio::test]
    async fn a_node_that_says_5xx_or_nonsense_does_not_work_and_its_kernel_lives() {
        let endless: &[u8] =
            Box::leak([&b"HTTP/1.1 200 OK\r\nX: "[..], &[b'x'; 100_000]].concat().into_boxed_slice());
        for response in [
            &b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"[..],
            b"HTTP/1.1 500 Oops\r\n\r\n",
            b"SSH-2.0-OpenSSH_9.6\r\n",
            b"",
            endless,
        ] {
            let (probe, _listening) = serve("127.0.0.1:0", response).await;
            let response_head = String::from_utf8_lossy(response.get(..40).unwrap_or(response)).into_owned();
            assert_eq!(
                run_probe(&probe, ProbePurpose::Service, 1, TIMEOUT).await,
                ProbeResponse::NoReply,
                "{response_head}"
            );
            assert_eq!(
                run_probe(&probe, ProbePurpose::Kernel, 1, TIMEOUT).await,
                ProbeResponse::Replied,
                "{response_head}"
            );
        }
    }

    #[tokio::test]
    async fn a_refusal_proves_a_kernel_and_no_work_and_an_open_port_beside_it_changes_nothing() {
        let (probe, listening) = serve("127.0.0.1:0", b"").await;
        drop(listening);
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let probe = Probe { tcp: Some(open.local_addr().unwrap().to_string()), ..probe };
        assert_eq!(run_probe(&probe, ProbePurpose::Service, 1, TIMEOUT).await, ProbeResponse::NoReply);
        assert_eq!(
            run_probe(&Probe { tcp: None, ..probe }, ProbePurpose::Kernel, 2, TIMEOUT).await,
            ProbeResponse::Replied
        );
    }

    #[tokio::test]
    async fn a_node_that_takes_the_question_and_says_nothing_is_mute() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let probe = Probe { http: Some(url.parse().unwrap()), ..Probe::default() };
        assert_eq!(
            run_probe(&probe, ProbePurpose::Service, 1, Duration::from_millis(100)).await,
            ProbeResponse::NoReply
        );
    }

    #[tokio::test]
    async fn http_is_asked_over_ipv6() {
        let (probe, _listening) = serve("[::1]:0", b"HTTP/1.1 200 OK\r\n\r\n").await;
        assert_eq!(run_probe(&probe, ProbePurpose::Service, 1, TIMEOUT).await, ProbeResponse::Replied);
    }

    /// A BMC that reports how long ago its watchdog was fed, or nothing.
    struct WatchdogBmc(Option<Millis>);

    impl PowerDriver for WatchdogBmc {
        async fn look(&self, _: Instant) -> Result<PowerStatus, DriverError> {
            Err(DriverError::Refused("only a watchdog".to_owned()))
        }

        async fn act(&self, _: PowerCommand, _: &dyn Permit, _: Instant) -> Result<(), DriverError> {
            Err(DriverError::Refused("only a watchdog".to_owned()))
        }

        async fn watchdog_age(&self, _: Instant) -> Result<Option<Millis>, DriverError> {
            Ok(self.0)
        }
    }

    #[tokio::test]
    async fn a_watchdog_that_was_fed_since_is_a_sign_of_life_and_all_else_of_it_is_none() {
        let response = async |kernel: ProbeResponse, fed: Option<u64>, silent| {
            let watchdog = Some(Arc::new(WatchdogBmc(fed.map(Millis))));
            with_watchdog(async { kernel }, watchdog, Millis(silent), TIMEOUT).await
        };
        assert_eq!(response(ProbeResponse::NoReply, Some(1_000), 2_000).await, ProbeResponse::Replied);
        assert_eq!(
            response(ProbeResponse::NoReply, Some(1_900), 2_000).await,
            ProbeResponse::NoReply,
            "it may have been before"
        );
        assert_eq!(response(ProbeResponse::NoReply, Some(9_000), 2_000).await, ProbeResponse::NoReply);
        assert_eq!(response(ProbeResponse::NoReply, None, 2_000).await, ProbeResponse::NoReply);
        assert_eq!(response(ProbeResponse::Replied, None, 2_000).await, ProbeResponse::Replied);
        let inconclusive = ProbeResponse::Inconclusive(ProbeFault::NoRoute, "no route".to_owned());
        assert_eq!(response(inconclusive.clone(), Some(9_000), 2_000).await, inconclusive);
        assert_eq!(response(inconclusive, Some(100), 2_000).await, ProbeResponse::Replied);
    }

    fn tcp(address: SocketAddr) -> Probe {
        Probe { tcp: Some(address.to_string()), ..Probe::default() }
    }

    #[tokio::test]
    async fn an_open_port_and_a_refusal_are_answers_of_the_kernel() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(run_probe(&tcp(address), ProbePurpose::Service, 2, TIMEOUT).await, ProbeResponse::Replied);
        drop(listener);
        assert_eq!(run_probe(&tcp(address), ProbePurpose::Kernel, 2, TIMEOUT).await, ProbeResponse::Replied);
    }

    #[tokio::test]
    async fn a_full_accept_queue_is_a_mute_kernel() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
        socket.listen(0).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        let filler = std::net::TcpStream::connect(address).unwrap();
        assert_eq!(
            run_probe(&tcp(address), ProbePurpose::Kernel, 2, Duration::from_millis(50)).await,
            ProbeResponse::NoReply
        );
        drop(filler);
    }

    #[tokio::test]
    async fn an_address_that_does_not_resolve_says_nothing_about_the_node() {
        let probe = Probe { tcp: Some("no-port".into()), ..Probe::default() };
        assert_eq!(
            run_probe(&probe, ProbePurpose::Kernel, 1, TIMEOUT).await.replied(),
            Err(ProbeFault::Unresolved)
        );
    }
}
