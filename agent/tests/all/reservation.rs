//! What a reading of a persistent reservation allows, and what it proves.

use ha_agent::hold::storage::reservation::decision::*;
use vocabulary::{LogIndex, ReservationResult};

const OWNER: LogIndex = LogIndex(10);
const TOKEN: LogIndex = LogIndex(20);

fn exclusive(index: u64) -> Reservation {
    Reservation::exclusive(ReservationKey::of(LogIndex(index)))
}

fn proof() -> PreemptObservation {
    PreemptObservation {
        acquisition: Acquisition::PreemptedAndAborted(exclusive(10)),
        read_back: Some(exclusive(20)),
        is_persistent: true,
    }
}

#[test]
fn only_a_key_of_ours_that_is_not_newer_is_taken() {
    let own = ReservationKey::of(TOKEN);
    assert_eq!(own.to_string(), "0x4841000000000014");
    assert_eq!(next_step(None, own), Ok(ReservationStep::Reserve));
    assert_eq!(next_step(Some(exclusive(19)), own), Ok(ReservationStep::Preempt(exclusive(19))));
    assert_eq!(next_step(Some(exclusive(20)), own), Ok(ReservationStep::Confirm(exclusive(20))));
    assert_eq!(next_step(Some(exclusive(21)), own), Err(ReservationRefusal::Newer(exclusive(21).key)));
    // An all-registrants reservation reads as key 0.
    for key in [0, 10, 0x4840_0000_0000_000a, u64::MAX].map(ReservationKey) {
        assert_eq!(next_step(Some(Reservation::exclusive(key)), own), Err(ReservationRefusal::Foreign(key)));
    }
}

#[test]
fn a_proof_needs_every_condition() {
    let by = |acquisition| PreemptObservation { acquisition, ..proof() };
    let aborted = |from| by(Acquisition::PreemptedAndAborted(from));
    for seen in [proof(), aborted(exclusive(9))] {
        assert!(matches!(judge_preempt(seen, OWNER, TOKEN), ReservationResult::Proven(_)));
    }
    let shared = |index| Reservation { is_write_exclusive: false, ..exclusive(index) };
    for (seen, reason) in [
        (by(Acquisition::Unseen), "did not see"),
        (by(Acquisition::Reserved), "had no reservation"),
        (by(Acquisition::Preempted(exclusive(10))), "no PREEMPT AND ABORT"),
        (aborted(shared(10)), "not write exclusive"),
        (aborted(exclusive(11)), "not the old node's"),
        (aborted(exclusive(20)), "not the old node's"),
        (aborted(Reservation::exclusive(ReservationKey(1))), "not the old node's"),
        (PreemptObservation { read_back: None, ..proof() }, "does not read back"),
        (PreemptObservation { read_back: Some(exclusive(10)), ..proof() }, "does not read back"),
        (PreemptObservation { read_back: Some(shared(20)), ..proof() }, "does not read back"),
        (PreemptObservation { is_persistent: false, ..proof() }, "APTPL"),
    ] {
        let result = judge_preempt(seen, OWNER, TOKEN);
        assert!(
            matches!(&result, ReservationResult::Unproven(why) if why.contains(reason)),
            "{seen:?}: {result:?}"
        );
    }
}

#[test]
fn a_drill_needs_the_owners_exclusive_reservation() {
    assert_eq!(drill_obstacle(Some(exclusive(10)), OWNER), None);
    let shared = Reservation { is_write_exclusive: false, ..exclusive(10) };
    for found in [None, Some(exclusive(9)), Some(exclusive(11)), Some(shared)] {
        assert!(drill_obstacle(found, OWNER).is_some(), "{found:?}");
    }
}

#[test]
fn unknown_output_does_not_read_as_no_reservation() {
    let held = |kind| {
        parse_reservation(&format!(
            "  PR generation=0x2, Reservation follows:\n    Key=0x484100000000000a\n    scope: LU_SCOPE,  type: {kind}\n"
        ))
    };
    assert_eq!(held("Write Exclusive"), Ok(Some(exclusive(10))));
    assert!(!held("Write Exclusive, registrants only").unwrap().unwrap().is_write_exclusive);
    assert_eq!(parse_reservation("  PR generation=0x0, there is NO reservation held\n"), Ok(None));
    for output in ["", "Key=0x1", "Key=0x10000000000000000\ntype: Write Exclusive"] {
        assert!(parse_reservation(output).is_err(), "{output}");
    }
}

proptest::proptest! {
    #[test]
    fn a_reservation_is_read_only_from_text_that_has_its_key(text in r"(Key=0x|type:|[0-9a-f]{1,9}|\n|\PC){0,12}") {
        if let Ok(Some(Reservation { key, .. })) = parse_reservation(&text) {
            let digits = format!("{:x}", key.0);
            proptest::prop_assert!(text.to_lowercase().contains(&digits));
        }
    }
}
