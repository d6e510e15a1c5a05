//! Runs an instance's health check.

mod postgresql;

use super::system::systemd::{self, SystemdError};
use holder::CheckError;
use postgresql::Ping;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::num::NonZeroU16;
use std::time::{Duration, Instant};
use vocabulary::{HttpUrl, Service, ServiceCheck, UnitName};

/// Timeout of one check. Lower: a busy service is restarted. Higher: a hung one is noticed later.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// While a service starts, the reconciler gets a health check result this often.
const ROUND: Duration = Duration::from_secs(1);

pub(super) struct Checker {
    check: ServiceCheck,
    host: IpAddr,
}

impl Checker {
    pub(super) fn of(service: &Service) -> Option<Checker> {
        let host = service.addresses.first().map_or(Ipv4Addr::LOCALHOST.into(), |it| it.address.ip);
        Some(Checker { check: service.check.clone()?, host })
    }

    /// Repeats the check after each `pause`, until it passes or [`ROUND`] has elapsed.
    pub(super) fn run_until_passed(&self, pause: Duration) -> Result<(), CheckError> {
        let start = Instant::now();
        loop {
            let result = self.run();
            if result.is_ok() || start.elapsed() >= ROUND {
                return result;
            }
            std::thread::sleep(pause);
        }
    }

    pub(super) fn run(&self) -> Result<(), CheckError> {
        let failed = |reason| CheckError::Failed(format!("the check ({}) fails: {reason}", self.check));
        let failed_at_host = |error: io::Error| failed(format!("{error} at {}", self.host));
        match &self.check {
            ServiceCheck::Tcp(port) => self.connect(*port).map(drop).map_err(failed_at_host),
            ServiceCheck::Postgresql(port) => {
                match self.connect(*port).and_then(postgresql::ping).map_err(failed_at_host)? {
                    Ping::Accepts => Ok(()),
                    Ping::NotYet(reason) => Err(CheckError::Starting(format!("PostgreSQL says: {reason}"))),
                }
            }
            ServiceCheck::Http(url) => get(url).map_err(failed),
            ServiceCheck::Unit(unit) => run_unit(unit).map_err(failed),
        }
    }

    fn connect(&self, port: NonZeroU16) -> io::Result<TcpStream> {
        let stream = TcpStream::connect_timeout(&(self.host, port.get()).into(), CHECK_MAX)?;
        stream.set_read_timeout(Some(CHECK_MAX))?;
        Ok(stream)
    }
}

fn run_unit(name: &UnitName) -> Result<(), String> {
    match systemd::run_once(name, CHECK_MAX) {
        Ok(()) => Ok(()),
        Err(SystemdError::StillStarting { .. }) => {
            systemd::stop(name)?;
            Err(format!("no result in {} s; see `journalctl -u {name}`", CHECK_MAX.as_secs()))
        }
        Err(SystemdError::StartFailed { result, .. }) => {
            Err(format!("its result is \"{result}\"; see `journalctl -u {name}`"))
        }
        Err(error) => Err(error.to_string()),
    }
}

fn get(url: &HttpUrl) -> Result<(), String> {
    let request = crate::protocol::http::client().get(url.to_string()).config().proxy(None);
    let response =
        request.timeout_global(Some(CHECK_MAX)).build().call().map_err(|error| error.to_string())?;
    match response.status().as_u16() {
        ..400 => Ok(()),
        status => Err(format!("HTTP status {status}")),
    }
}
