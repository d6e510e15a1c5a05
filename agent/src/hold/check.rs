//! Runs an instance's check.

use super::systemd;
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};
use vocabulary::{HttpUrl, Service, ServiceCheck};

/// For one check. Lower: a busy service is restarted. Higher: a hung one is noticed later.
const CHECK_MAX: Duration = Duration::from_secs(10);
/// While a service starts, the reconciler gets a result this often.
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

    /// Tries again after each `pause`, until the check passes or a round is over.
    pub(super) fn run_until_passed(&self, pause: Duration) -> Result<(), String> {
        let start = Instant::now();
        loop {
            let result = self.run();
            if result.is_ok() || start.elapsed() >= ROUND {
                return result;
            }
            std::thread::sleep(pause);
        }
    }

    pub(super) fn run(&self) -> Result<(), String> {
        let result = match &self.check {
            ServiceCheck::Tcp(port) => TcpStream::connect_timeout(&(self.host, port.get()).into(), CHECK_MAX)
                .map(drop)
                .map_err(|error| format!("{error} at {}", self.host)),
            ServiceCheck::Http(url) => get(url),
            ServiceCheck::Unit(unit) => run_unit(unit.as_str()),
        };
        result.map_err(|why| format!("the check ({}) fails: {why}", self.check))
    }
}

fn run_unit(name: &str) -> Result<(), String> {
    let start = Instant::now();
    match systemd::run_once(name, CHECK_MAX) {
        Ok(()) => Ok(()),
        Err(_) if start.elapsed() >= CHECK_MAX => {
            systemd::stop(name)?;
            Err(format!("no result in {} s; see `journalctl -u {name}`", CHECK_MAX.as_secs()))
        }
        Err(error) => Err(error),
    }
}

fn get(url: &HttpUrl) -> Result<(), String> {
    let request = crate::standby::http().get(url.to_string()).config().proxy(None);
    let answer = request.timeout_global(Some(CHECK_MAX)).build().call().map_err(|error| error.to_string())?;
    match answer.status().as_u16() {
        ..400 => Ok(()),
        status => Err(format!("HTTP status {status}")),
    }
}
