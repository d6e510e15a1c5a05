//! Runs failovers continuously and checks each one.
//!
//! Why it exists: what goes wrong once in thirty times is not seen in one. What it never does: go on after a lost or doubled write.

use super::lab::Lab;
use super::moves::PendingMove;
use super::phases::seconds;
use super::trial::Trial;
use demo::harness::clock::now;
use demo::harness::error::HarnessError;
use policies::Epoch;
use std::collections::BTreeMap;

/// What happens, in turn; to a cold and to a hot spare by turns as well, as the number of kinds is odd.
const KINDS: [Trial; 5] =
    [Trial::Hang, Trial::Panic, Trial::PowerLoss, Trial::StorageCable, Trial::LeaderDiesMoving];

/// So many failovers of web-1 in a row, and a tally.
///
/// # Errors
/// [`HarnessError`] with the first that does not come about, or after which a write is missing or there twice.
pub async fn soak(lab: &mut Lab, failovers: usize, print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    let began = now();
    let before = PendingMove::begin(lab, 1).await?;
    let (mut results, mut last) = (BTreeMap::<(String, &str), usize>::new(), before.count);
    for (number, kind) in (1..=failovers).zip(KINDS.into_iter().cycle()) {
        let spare = if number % 2 == 0 { "hot" } else { "cold" };
        // Every third node fails while its own disk is still being filled.
        if lab.layout.local_disks.is_some() && number % 3 != 0 {
            lab.whole().await?;
        }
        if spare == "hot" {
            lab.warm().await?;
        }
        let moving = PendingMove::begin(lab, 1).await?;
        kind.strike(lab, moving.from).await?;
        let moved = lab.loses_nothing(moving).await?;
        let kept = lab.ledger(1)?;
        // What was not looked at before stands on the volume still, without a gap to what was.
        if kept.first().is_none_or(|first| first.count > last + 1) {
            return Err(HarnessError::Unexpected(format!(
                "the volume keeps too little to judge since {last}"
            )));
        }
        last = kept.last().map_or(last, |entry| entry.count);
        *results.entry((kind.to_string(), spare)).or_default() += 1;
        print(&format!("{number:>4}  {kind:<20} {spare:<4}  {moved}; {last} counts"));
        lab.repair().await?;
        lab.check()?;
    }
    let (_, epoch) = lab.placed(1).await?;
    if epoch != Epoch(before.epoch.0 + u64::try_from(failovers).unwrap_or(u64::MAX)) {
        return Err(HarnessError::Unexpected(format!(
            "after {failovers} failovers of {} it is {epoch}",
            before.epoch
        )));
    }
    print(&format!(
        "{failovers} failovers in {} s, {} to {epoch}: {} counts written, none lost, none by two",
        seconds(now().since(began)),
        before.epoch,
        last - before.count
    ));
    for ((kind, spare), times) in results {
        print(&format!("  {times:>3}  {kind}, {spare} spare"));
    }
    Ok(())
}
