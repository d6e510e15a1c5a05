//! `ha-supervisord run`.

use crate::base::config::{Config, Home};
use crate::base::{clock, telemetry};
use crate::cli::{load, runtime};
use crate::daemon;
use crate::setup::{inspect, service};
use anyhow::{Context, Result};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

pub(super) fn run(home: &Home) -> Result<()> {
    limit_fragmentation();
    let warnings = inspect::warnings(home, clock::wall());
    // Add the warnings to the error: they may explain why the member cannot start.
    let config = load(home).map_err(|error| warnings.iter().cloned().fold(error, anyhow::Error::context))?;
    telemetry::start(&config.log)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    wait_for_addresses(&config);
    runtime()?.block_on(async {
        let (stopper, stop) = watch::channel(false);
        let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
        let signals = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            stopper.send_replace(true);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            ended = daemon::run(home, config, stop) => ended.map_err(anyhow::Error::from),
            () = signals => Ok(()),
        }
    })
}

/// By default glibc gives threads separate heaps and keeps large freed blocks, so memory that one thread has freed is of no use to the
/// next. With 10,000 nodes that adds half to the peak (mallopt(3)).
fn limit_fragmentation() {
    #[cfg(target_env = "gnu")]
    for (option, value) in [(nix::libc::M_ARENA_MAX, 1), (nix::libc::M_MMAP_THRESHOLD, 256 << 10)] {
        // SAFETY: `mallopt` takes no pointers, and no other thread runs yet. If it fails, the default stays.
        #[expect(unsafe_code, reason = "nix does not wrap this call")]
        unsafe {
            nix::libc::mallopt(option, value);
        }
    }
}

/// Waits until this machine has its listen addresses. After a power cut the switch or the DHCP server may come up after this machine.
fn wait_for_addresses(config: &Config) {
    let Some(address) = service::missing_address(config) else { return };
    tracing::warn!(
        "this machine does not have {address}; waiting for it. Check `ip address` and config.toml"
    );
    let deadline = Instant::now() + service::ADDRESS_WAIT;
    while service::missing_address(config).is_some() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(200));
    }
}
