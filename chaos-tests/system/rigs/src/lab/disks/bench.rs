//! What a local disk with a copy costs, beside the same system on a network volume (web-2): writing, and coming back.

use super::ensure;
use crate::lab::bench::{Run, SpareKind, one, ratio};
use crate::lab::lab::Lab;
use crate::lab::phases::seconds;
use demo::harness::error::HarnessError;
use demo::harness::table::{spread, table};
use demo::harness::timeline::millis;
use policies::Millis;
use std::time::Duration;

/// What a failover from a local disk may take of the time of one from a network volume, in percent.
const PERCENT_MAX: u64 = 130;

/// Measures each thing so many times, in a lab with a peer whose disk is not protected yet.
///
/// # Errors
/// [`HarnessError`] if a failover does not come about, loses a write, or takes too long beside the peer's.
pub async fn bench(lab: &Lab, runs: usize, print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    let times = async |instance: u8| {
        let mut all = vec![];
        for _ in 0..runs {
            all.push(lab.task(instance, "change").await?);
        }
        Ok::<_, HarnessError>(all)
    };
    let (bare, volume) = (times(1).await?, times(2).await?);
    lab.protect(print).await?;
    let mut rows = vec![
        row("write 100 MiB: no mirror", &bare, &bare),
        row("write 100 MiB: network volume", &volume, &bare),
        row("write 100 MiB: mirrored", &times(1).await?, &bare),
    ];
    let mut missed = Ok(());
    for spare in [SpareKind::Hot, SpareKind::Cold] {
        let times = failovers(lab, spare, runs, print).await?;
        rows.push(row(&format!("{spare} spare: network volume"), &times.peer, &times.peer));
        rows.push(row(&format!("{spare} spare: local disk"), &times.local, &times.peer));
        missed = missed.and(times.judge().map(drop));
    }
    print(&table(&["SECONDS", "RUNS", "MEDIAN", "MIN", "MAX", "RATIO"], &rows));
    missed
}

/// On cold spares, where the local disk is at a disadvantage: they start the standby image first.
pub(super) async fn beside_volume(lab: &Lab, print: &dyn Fn(&str)) -> Result<String, HarnessError> {
    failovers(lab, SpareKind::Cold, 3, print).await?.judge()
}

/// From a hang to the first answer.
struct Times {
    spare: SpareKind,
    peer: Vec<Millis>,
    local: Vec<Millis>,
}

impl Times {
    fn judge(&self) -> Result<String, HarnessError> {
        let (local, peer) = (median(&self.local), median(&self.peer));
        let (spare, ratio) = (self.spare, ratio(local, peer));
        let text = format!(
            "{} s to service on a {spare} spare, {ratio} of the network volume's {} s",
            seconds(local),
            seconds(peer)
        );
        ensure(local.0 * 100 <= peer.0 * PERCENT_MAX, || format!("too slow: {text}")).map(|()| text)
    }
}

/// The two fail over by turns, as this computer's speed drifts.
async fn failovers(
    lab: &Lab,
    spare: SpareKind,
    runs: usize,
    print: &dyn Fn(&str),
) -> Result<Times, HarnessError> {
    let mut times = Times { spare, peer: vec![], local: vec![] };
    print(&Run::heading("WEB"));
    for _ in 0..runs {
        for (instance, times) in [(2, &mut times.peer), (1, &mut times.local)] {
            let run = one(lab, instance, spare).await?;
            print(&run.line(instance.into()));
            times.push(run.total);
        }
        // Also since a spare that fills its disk would slow the peer down.
        lab.both_agree().await?;
    }
    Ok(times)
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
