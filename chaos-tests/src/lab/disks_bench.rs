//! What a local disk with a copy costs, beside the same system on a network volume (web-2): writing, and coming back.

use super::bench::{Kind, Run, millis, one, ratio};
use super::disks::change;
use super::lab::Lab;
use super::phases::seconds;
use crate::demo::DemoError;
use crate::demo::table::{spread, table};
use policies::Millis;
use std::time::Duration;

/// What a failover from a local disk may take of the time of one from a network volume, in percent.
const PERCENT_MAX: u64 = 130;
const KINDS: [Kind; 2] = [Kind::Hot, Kind::Cold];

/// Measures each thing so many times, in a lab with a peer whose disk is not protected yet.
///
/// # Errors
/// [`DemoError`] if a failover does not come about, loses a write, or takes too long beside the peer's.
pub async fn bench_disks(lab: &Lab, runs: usize, tell: &dyn Fn(&str)) -> Result<(), DemoError> {
    let times = async |instance: u8| {
        let mut all = vec![];
        for _ in 0..runs {
            all.push(change(instance).await?);
        }
        Ok::<_, DemoError>(all)
    };
    let (bare, volume) = (times(1).await?, times(2).await?);
    lab.protect(tell).await?;
    let mut rows = vec![
        row("write 100 MiB: no mirror", &bare, &bare),
        row("write 100 MiB: network volume", &volume, &bare),
        row("write 100 MiB: mirrored", &times(1).await?, &bare),
    ];
    tell(&Run::heading("WEB"));
    let [peer, local] = failovers(lab, runs, tell).await?;
    let mut missed = vec![];
    for ((spare, peer), local) in KINDS.into_iter().zip(peer).zip(local) {
        rows.push(row(&format!("{spare} spare: network volume"), &peer, &peer));
        rows.push(row(&format!("{spare} spare: local disk"), &local, &peer));
        if median(&local).0 * 100 > median(&peer).0 * PERCENT_MAX {
            missed.push(format!(
                "on a {spare} spare the local disk takes more than {PERCENT_MAX} % of the volume's time"
            ));
        }
    }
    tell(&table(&["SECONDS", "RUNS", "MEDIAN", "MIN", "MAX", "RATIO"], &rows));
    if missed.is_empty() { Ok(()) } else { Err(DemoError::Unexpected(missed.join("; "))) }
}

/// From a hang to the first answer: the peer's and the local disk's, on each kind of spare. By turns, as this computer's speed drifts.
async fn failovers(lab: &Lab, runs: usize, tell: &dyn Fn(&str)) -> Result<[[Vec<Millis>; 2]; 2], DemoError> {
    let mut all: [[Vec<Millis>; 2]; 2] = Default::default();
    for _ in 0..runs {
        // A spare that fills its disk would slow the peer down.
        lab.whole().await?;
        for (of_instance, instance) in all.iter_mut().zip([2, 1]) {
            for (times, kind) in of_instance.iter_mut().zip(KINDS) {
                let run = one(lab, instance, kind).await?;
                tell(&run.line(instance.into()));
                times.push(run.total);
            }
        }
    }
    Ok(all)
}

/// Median, least and greatest.
fn figures(times: &[Millis]) -> [Millis; 3] {
    let times = Vec::from_iter(times.iter().map(|time| Duration::from_millis(time.0)));
    <[Duration; 3]>::from(spread(&times).unwrap_or_default()).map(millis)
}

fn median(times: &[Millis]) -> Millis {
    figures(times)[0]
}

fn row(name: &str, times: &[Millis], beside: &[Millis]) -> Vec<String> {
    let figures = figures(times).map(seconds).into_iter().chain([ratio(median(times), median(beside))]);
    [name.to_owned(), times.len().to_string()].into_iter().chain(figures).collect()
}
