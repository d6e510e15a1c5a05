//! `operator run --seeds 1..1000` plays seeds on all cores. `operator explain SEED` prints what happens in one.

#![expect(clippy::print_stdout, reason = "it is a command-line program")]

use clap::Parser;
use operator::{OrderPairs, Sites, Totals, play};
use std::io::Write;
use std::ops::RangeInclusive;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

/// Gives every kind of order at every moment to the pure engine. Exits with 1 if a checker finds something.
#[derive(Parser)]
enum Arguments {
    /// Play seeds, and print what is found
    Run {
        /// FIRST..LAST
        #[arg(long, value_parser = range)]
        seeds: RangeInclusive<u64>,
        /// Fail also if some kind of order has never followed another on one instance
        #[arg(long)]
        all_pairs: bool,
        #[arg(long, default_value = "spares")]
        sites: Sites,
    },
    /// Print all that happens in one seed
    Explain {
        seed: u64,
        #[arg(long, default_value = "spares")]
        sites: Sites,
    },
}

fn range(text: &str) -> Result<RangeInclusive<u64>, String> {
    let ends = text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..=end.parse().ok()?));
    ends.filter(|it| !it.is_empty()).ok_or_else(|| "write it as 1..1000".to_owned())
}

fn main() -> ExitCode {
    let passed = match Arguments::parse() {
        Arguments::Run { seeds, all_pairs, sites } => run(seeds, sites, all_pairs),
        Arguments::Explain { seed, sites } => {
            let played = play(seed, sites, true);
            // Its reader may be `head`.
            writeln!(std::io::stdout(), "{}", played.log.join("\n")).is_ok() && played.violation.is_none()
        }
    };
    ExitCode::from(u8::from(!passed))
}

fn run(seeds: RangeInclusive<u64>, sites: Sites, all_pairs: bool) -> bool {
    let (started, seeds) = (Instant::now(), Mutex::new(seeds));
    let work = || {
        let (mut totals, mut found) = (Totals::default(), 0);
        while let Some(seed) = seeds.lock().ok().and_then(|mut it| it.next()) {
            let played = play(seed, sites, false);
            totals.add(&played.totals);
            if let Some(violation) = played.violation {
                println!("seed {seed}: {}: {}", violation.checker, violation.text);
                found += 1;
            }
        }
        (totals, found)
    };
    let (mut totals, mut found) = (Totals::default(), 0_u64);
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for worker in Vec::from_iter((0..cores).map(|_| scope.spawn(work))) {
            let (more, more_found) = worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            totals.add(&more);
            found += more_found;
        }
    });
    let Totals { seeds, orders, time, failovers, promises, advices, pairs, shared } = totals;
    let (missing, millis) = (pairs.missing(), started.elapsed().as_millis().max(1));
    println!(
        "{seeds} seeds, {found} with a finding; {orders} orders in {} simulated days, {} a second",
        time / 86_400_000,
        u128::from(orders) * 1000 / millis
    );
    println!("{failovers} failovers; tried in copies: {promises} promises, {advices} next steps");
    if sites == Sites::Shared {
        println!("{shared}");
    }
    println!(
        "{} of {} ordered pairs of kinds met on one instance",
        OrderPairs::ALL - missing.len(),
        OrderPairs::ALL
    );
    let accepted = Vec::from_iter(pairs.accepted().map(|(kind, count)| format!("{kind:?} {count}")));
    println!("accepted: {}", accepted.join(", "));
    if all_pairs && !missing.is_empty() {
        println!("never met: {missing:?}");
    }
    found == 0 && (!all_pairs || missing.is_empty())
}
