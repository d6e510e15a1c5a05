//! Asks a service whether it answers.
//!
//! A check needs no password, has one deadline from connecting to the last byte, and reads a limited amount. Its messages stay the same
//! while a failure lasts, because each change becomes an entry in the cluster's log.

mod connection;
mod expect;
mod failure;
mod http;
mod mysql;
mod postgresql;
mod redis;
mod tls;
mod unit;

use crate::config::CheckServer;
use connection::{Connection, Deadline};
use failure::Failure;
use holder::{CheckError, CheckPace, Reply};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::{Duration, Instant};
use vocabulary::{CheckMethod, ServiceCheck};

/// While a service starts, the reconciler gets a check's result this often.
const ROUND: Duration = Duration::from_secs(1);

/// Checks the service of the instance that has these `addresses`.
///
/// # Errors
/// The service fails the check, says that it is starting, or could not be asked.
pub fn perform(check: &ServiceCheck, addresses: &[IpAddr], pace: CheckPace) -> Result<(), CheckError> {
    let start = Instant::now();
    loop {
        let result = ask(check, addresses);
        match pace {
            CheckPace::UntilPassed(pause) if result.is_err() && start.elapsed() < ROUND => {
                std::thread::sleep(Duration::from_millis(pause.0));
            }
            CheckPace::UntilPassed(_) | CheckPace::Once => {
                return result.map_err(|failure| failure.into_check_error(check));
            }
        }
    }
}

/// Runs the check from another machine. Any answer will do, because the service may refuse that machine.
pub(super) fn ask_as_client(check: &ServiceCheck, address: IpAddr) -> Reply {
    match ask(check, &[address]) {
        Err(Failure::NotListening(_) | Failure::TimedOut) => {
            Reply::Silent(format!("the check ({}) gets no answer", check.method))
        }
        Err(Failure::NotAsked(why)) => Reply::NotAsked(why),
        Ok(()) | Err(_) => Reply::Answered,
    }
}

/// The server that the check would ask in place of the instance that has these `addresses`. Only a URL can name one.
pub(super) fn foreign_server(check: &ServiceCheck, addresses: &[IpAddr]) -> Option<CheckServer> {
    let CheckMethod::Http(url) = &check.method else { return None };
    (!http::asks_instance(url, addresses)).then(|| CheckServer::of(url.parts()))
}

fn ask(check: &ServiceCheck, addresses: &[IpAddr]) -> Result<(), Failure> {
    let timeout = Duration::from_millis(check.timeout().0);
    let deadline = Deadline::after(timeout);

    let addresses = if check.address.is_some() { check.address.as_slice() } else { addresses };
    let host = addresses.first().copied().unwrap_or(Ipv4Addr::LOCALHOST.into());
    let server = |port: &NonZeroU16| SocketAddr::new(host, port.get());
    let connect = |port| Connection::open(server(port), deadline);

    match &check.method {
        CheckMethod::Unit(name) => unit::run(name, timeout),
        CheckMethod::Tcp(port) => connect(port).map(drop),
        CheckMethod::Expect { port, send, expect } => {
            expect::ask(server(port), send.as_deref(), expect, deadline)
        }
        CheckMethod::Postgresql(port) => postgresql::ping(connect(port)?),
        CheckMethod::Mariadb(port) | CheckMethod::Mysql(port) => mysql::ping(server(port), deadline),
        CheckMethod::Redis(port) => redis::ping(connect(port)?),
        CheckMethod::Http(url) => http::get(url, addresses, deadline),
    }
}
