//! Tests of the feeding conditions and of a feeder's log lines.

use super::*;
use crate::config::{EpochSource, WriteProbe, WriteProbeMode};

const RULES: FeedRules =
    FeedRules { quorum: 2, reply_within: Millis(1000), write_within: Some(Millis(5000)) };

fn replies(sent: &[(u64, u64)]) -> BTreeMap<MemberId, Mono> {
    sent.iter().map(|(member, sent)| (MemberId(*member), Mono(*sent))).collect()
}

#[test]
fn it_lives_while_a_quorum_answers_and_its_disk_takes_writes() {
    let few = |replied| Err(FeedBlocker::TooFewReplies { replied, quorum: 2, within: Millis(1000) });
    let both = replies(&[(1, 5000), (2, 5500)]);
    for (sent, write_age, now, expected) in [
        (&replies(&[]), None, 5000, few(0)),
        (&replies(&[(1, 5000)]), None, 5000, few(1)),
        (&both, None, 5500, Ok(())),
        (&both, Some(5000), 6000, Ok(())),
        (&both, None, 6001, few(1)),
        (&replies(&[(1, 5000), (2, 5500), (3, 5900)]), None, 6500, Ok(())),
        (&both, None, 9000, few(0)),
        (&both, Some(5001), 6000, Err(FeedBlocker::OldWrite { age: Millis(5001), within: Millis(5000) })),
    ] {
        assert_eq!(may_feed(&RULES, sent, write_age.map(Millis), Mono(now)), expected, "{sent:?} at {now}");
    }
    let without_writes = FeedRules { write_within: None, ..RULES };
    assert_eq!(may_feed(&without_writes, &both, Some(Millis(u64::MAX)), Mono(5500)), Ok(()));
}

#[test]
fn the_bound_is_when_a_process_that_stops_at_the_worst_moment_is_reset() {
    // Worst case: the agent reads the clock just before the replies expire, is paused, and feeds just before the watchdog fires.
    assert_eq!(bound(Millis::secs(10), Millis::secs(5)), Millis::secs(20));
    assert_eq!(bound(Millis(u64::MAX), Millis(u64::MAX)), Millis(u64::MAX));
}

fn config(write_probe: Option<WriteProbe>) -> crate::config::Config {
    let text = "node = \"n1\"\nboot_id = \"b\"\npaths = [{ name = \"a\", members = [\"127.0.0.1:1\"] }]\n";
    let text = format!("key = \"{}\"\n{text}", "ab".repeat(32));
    let none = |_: &std::path::Path, _| unreachable!("no other file is named");
    let config = crate::config::Config::parse("agent.toml".as_ref(), &text, none).unwrap();
    crate::config::Config { write_probe, epoch: EpochSource::Fixed(vocabulary::Epoch(1)), ..config }
}

fn guard(rules: FeedRules, write_probe: Option<WriteProbe>) -> FeedState {
    let watched = Arc::new(WatchedFiles::start(&config(write_probe)).unwrap());
    FeedState { rules, replied: Mutex::default(), watched }
}

#[test]
fn an_old_answer_that_comes_late_does_not_count_and_a_new_one_is_not_forgotten() {
    let guard = guard(RULES, None);
    guard.record_reply(MemberId(1), Mono(700));
    guard.record_reply(MemberId(1), Mono(300));
    assert_eq!(*guard.replied.lock().unwrap(), replies(&[(1, 700)]));
}

#[test]
fn nothing_is_armed_before_the_node_may_live() {
    let rules = FeedRules { quorum: 1, reply_within: Millis::secs(600), write_within: None };
    let guard = guard(rules, None);
    let nothing = WatchdogDevice::Kernel("/nowhere".into());
    let mut armed = None;
    let status = step(&nothing, Millis::secs(10), &guard, &mut armed);
    let expected = "watchdog /nowhere: not armed yet: 0 members have answered in the last 10m, 1 required";
    assert_eq!(format_status(&nothing, &rules, &status), expected);
    guard.record_reply(MemberId(1), crate::heartbeat::sender::now());
    let status = step(&nothing, Millis::secs(10), &guard, &mut armed);
    let line = format_status(&nothing, &rules, &status);
    assert!(line.contains("No such file or directory") && line.ends_with("; retrying"), "{line}");
}

#[test]
fn a_disk_that_takes_no_writes_starves_the_watchdog() {
    let written = tempfile::NamedTempFile::new().unwrap();
    let probe = WriteProbe { file: written.path().to_owned(), mode: WriteProbeMode::AgeOfFile };
    written.as_file().set_modified(std::time::SystemTime::now() - Duration::from_secs(60)).unwrap();
    let rules =
        FeedRules { quorum: 1, reply_within: Millis::secs(600), write_within: Some(Millis::secs(30)) };
    let guard = guard(rules, Some(probe));
    guard.record_reply(MemberId(1), crate::heartbeat::sender::now());
    let reason = guard.may_feed().unwrap_err();
    assert!(matches!(reason, FeedBlocker::OldWrite { .. }), "{reason}");
}

#[test]
fn each_change_is_said_once() {
    let few = |replied| FeedBlocker::TooFewReplies { replied, quorum: 2, within: Millis(1) };
    let old = FeedBlocker::OldWrite { age: Millis(2), within: Millis(1) };
    assert_eq!(WatchdogStatus::Unfed(few(0)).kind(), WatchdogStatus::Unfed(few(1)).kind());
    assert_ne!(WatchdogStatus::Unfed(few(0)).kind(), WatchdogStatus::Unfed(old).kind());
    assert_ne!(WatchdogStatus::Unfed(few(0)).kind(), WatchdogStatus::Unarmed(few(0)).kind());
    let fed = WatchdogStatus::Fed { timeout: Millis::secs(5) };
    assert_ne!(fed.kind(), WatchdogStatus::Failed(io::ErrorKind::Other.into()).kind());
    let line = format_status(&WatchdogDevice::Bmc("/dev/ipmi0".into()), &RULES, &fed);
    let expected = "BMC watchdog /dev/ipmi0: fed, timeout 5s; it fires within 11s of the last heartbeat \
                    that 2 members answered";
    assert_eq!(line, expected);
}
