//! How often one member suspects a healthy node under each preset: `cargo run --release -p policies --example suspicions [DAYS]`.
//!
//! The watch table is the real one. Network and agent are a model whose numbers are chosen, not measured at a site: bursts of loss
//! of exponential length (Gilbert-Elliott), and stalls of the agent of 0.1 to 2 s (Pareto, shape 1.2).

#![allow(clippy::print_stdout, reason = "a benchmark prints")]
#![allow(clippy::cast_precision_loss, reason = "milliseconds of years fit a double")]

use policies::detect::watch::{Watch, WatchLimits, WatchSlot};
use policies::*;

const DAY: u64 = 86_400_000;
const INTERVAL: usize = 100;

/// Name, share of time with loss, mean length of a burst in ms, stalls a day.
type Model = (&'static str, f64, f64, f64);
const MODELS: [Model; 2] = [("quiet", 0.001, 30.0, 1.0), ("lossy", 0.01, 100.0, 24.0)];

/// Knuth's MMIX generator, in (0, 1].
fn uniform(state: &mut u64) -> f64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    ((*state >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

/// Tells for rising times whether an outage is under way.
fn outages(mut seed: u64, mean_pause: f64, length: impl Fn(f64) -> f64) -> impl FnMut(u64) -> bool {
    let (mut begins, mut ends) = (0.0, 0.0);
    move |now| {
        while ends <= now as f64 {
            begins = ends - mean_pause * uniform(&mut seed).ln();
            ends = begins + length(uniform(&mut seed));
        }
        begins <= now as f64
    }
}

fn suspicions(suspect_after: Millis, (_, loss, burst, stalls): Model, days: u64) -> u64 {
    let mut is_lost = outages(1, burst / loss, |u| -burst * u.ln());
    let beyond_two_seconds = 20.0_f64.powf(-1.2);
    let pareto = |u: f64| 100.0 * (beyond_two_seconds + u * (1.0 - beyond_two_seconds)).powf(-1.0 / 1.2);
    let mut is_stalled = outages(2, DAY as f64 / stalls, pareto);
    let (mut watch, mut silences) = (Watch::new(Mono(0)), vec![]);
    watch.enroll(
        WatchSlot(0),
        WatchLimits { suspect_after, write_stale_after: Millis(u64::MAX), paths_min: 1 },
        Mono(0),
    );
    let beat = Heartbeat { boot: BootId(1), epoch: Epoch(1), write_age: None, down_report: None };
    for now in (0..days * DAY).step_by(INTERVAL).filter(|now| !is_lost(*now) && !is_stalled(*now)) {
        watch.tick(Mono(now), &mut silences);
        watch.beat(WatchSlot(0), Mono(now), &beat);
    }
    silences.len() as u64
}

fn main() {
    let days = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(100).max(1);
    println!("False suspicions of one node in {days} days, a heartbeat every {INTERVAL} ms, one path");
    for (name, policy) in Policy::presets().into_iter().chain(Policy::quiet()) {
        for model in MODELS {
            let count = suspicions(policy.detection.suspect_after, model, days);
            println!("policy {name}, {} network: {count} ({} a year)", model.0, count * 365 / days);
        }
    }
}
