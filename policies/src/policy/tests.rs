//! Presets, limits and changes of policies.

use super::*;

#[test]
fn all_presets_are_read_and_hold_their_relations() {
    let presets = Vec::from_iter(Policy::presets().into_iter().chain(Policy::quiet()));
    assert_eq!(presets.len(), 3);
    for (name, policy) in presets {
        assert_eq!(policy.validate(), Ok(()), "{name}");
    }
}

#[test]
fn the_list_of_keys_is_the_document() {
    let mut policy = Policy::presets().remove(0).1;
    policy.detection.members_min = Some(2);
    policy.detection.paths_min = Some(2);
    policy.detection.probe_interval = Some(Millis(500));
    policy.spares.strikes_max = Some(2);
    policy.spares.give_up = vec![Relaxation::Labels];
    policy.spares.mac = MacRule::Keep;
    policy.spares.drill_windows = vec!["Sun 02:00-04:00".parse().unwrap()];
    policy.spares.drill_every = Some(a_week());
    policy.acting.windows = vec!["Mon 08:00-18:00".parse().unwrap()];
    policy.acting.outside = Some(Mode::Shadow);
    policy.addresses.unproven = addresses::UnprovenAddress::Accept;
    policy.backups.kept = 3;
    policy.backups.every = Some(a_week());
    policy.disks = LocalDisks {
        loss_max: Some(Millis(0)),
        provider: Some("san".parse().unwrap()),
        verify_windows: vec!["Sun 02:00-04:00".parse().unwrap()],
    };
    let time = Some(a_week());
    policy.services = Services {
        release_after: Some(Millis(600_000)),
        return_after: Some(Millis(600_000)),
        return_during: vec!["Sun 02:00-04:00".parse().unwrap()],
        restarts_max: Some(1),
        restarts_within: time,
        start_max: time,
        moves: true,
        fault_after: Some(Millis::secs(2)),
        move_on_node_fault: Some(false),
        move_on_critical_hardware: true,
        power_on: true,
    };
    policy.applies = Applies {
        tenants: ["acme".parse().unwrap()].into(),
        labels: [("tier".to_owned(), "gold".to_owned())].into(),
    };
    let table = toml::Table::try_from(&policy).unwrap();
    let mut found: Vec<String> = vec![];
    for (section, values) in &table {
        found.extend(values.as_table().unwrap().keys().map(|key| format!("{section}.{key}")));
    }
    found.sort();
    let mut listed: Vec<&str> = keys::KEYS.iter().map(|key| keys::stored_key(key.name)).collect();
    listed.sort_unstable();
    assert_eq!(found, listed);
}

#[test]
fn a_renamed_key_is_read_by_both_names_and_stored_by_the_released_one() {
    let policy = Policy::presets().remove(0).1;
    let released = [("brakes.hold_above_failed", "9"), ("brakes.hold_above_failed_per_domain", "8")];
    let new = [("brakes.suspend_above_failed", "9"), ("brakes.suspend_above_failed_per_domain", "8")];
    let changed = policy.with(new).unwrap();
    assert_eq!(changed, policy.with(released).unwrap());

    let change = &changed.changes_since(&policy)[0];
    assert!(change.to_string().starts_with("brakes.suspend_above_failed: "), "{change}");
    assert!(change.with_stored_key().starts_with("brakes.hold_above_failed: "));

    let stored = toml::to_string(&changed).unwrap();
    assert!(stored.contains("hold_above_failed = 9") && stored.contains("hold_above_failed_per_domain = 8"));
    let written = stored.replace("hold_above", "suspend_above");
    assert_eq!(toml::from_str::<Policy>(&written).unwrap(), changed);
}

#[test]
fn a_snapshot_has_its_time_and_one_is_kept() {
    let policy = Policy::presets().remove(0).1;
    let with = |changes: &[(&str, &str)]| policy.with(changes.iter().copied()).map_err(|e| e.to_string());
    assert!(with(&[("takeover.snapshot_max", "30s"), ("takeover.snapshots_kept", "100")]).is_ok());
    for (changes, reason) in [
        (
            &[("takeover.snapshot_max", "31s")][..],
            "takeover.step_deadline = 30s must be at least takeover.snapshot_max = 31s",
        ),
        (
            &[("takeover.snapshot_max", "30s"), ("takeover.start_deadline", "59s")],
            "takeover.start_deadline = 59s must be at least takeover.snapshot_max = 30s plus \
             takeover.step_deadline = 30s",
        ),
        (&[("takeover.snapshots_kept", "0")], "takeover.snapshots_kept = 0 must be at least 1"),
        (&[("takeover.snapshots_kept", "101")], "takeover.snapshots_kept = 101 must be at most 100"),
        (&[("backups.kept", "101")], "backups.kept = 101 must be at most 100"),
        (&[("backups.every", "1d")], "backups.kept = 0 must be at least 1 if backups.every is set"),
        (&[("backups.every", "59s"), ("backups.kept", "1")], "backups.every = 59s must be at least 1m"),
        (&[("backups.deadline", "999ms")], "backups.deadline = 999ms must be at least 1s"),
    ] {
        assert_eq!(with(changes), Err(reason.to_owned()));
    }
}

#[test]
fn a_change_is_refused_whole_with_the_reason() {
    let policy = Policy::presets().remove(0).1;
    let text = |r: Result<Policy, BadPolicy>| r.map(|_| ()).unwrap_err().to_string();
    assert_eq!(
        text(policy.with([("detection.suspect_afetr", "1s")])),
        "there is no key \"detection.suspect_afetr\" in a policy; did you mean \"detection.suspect_after\"?"
    );
    assert_eq!(
        text(policy.with([("detection.suspect_after", "100ms")])),
        "detection.suspect_after = 100ms must be at least 280ms"
    );
    assert!(text(policy.with([("detection.suspect_after", "soon")])).contains("not a duration"));
    assert_eq!(
        text(policy.with([("detection.probe_interval", "1001ms")])),
        "detection.suspect_after = 2s must be at least twice detection.probe_interval = 1001ms"
    );
    assert!(text(policy.with([("detection.probe_interval", "1ms")])).contains("at least 50ms"));
    let often = policy.with([("detection.probe_interval", "1s")]).unwrap().detection;
    assert_eq!((policy.detection.probe_pause(), often.probe_pause()), (Millis(666), Millis(1000)));
    let changed =
        policy.with([("detection.suspect_after", "1s"), ("fencing.isolation_alone", "5s")]).unwrap();
    assert_eq!(changed.detection.suspect_after, Millis::secs(1));
    assert_eq!(changed.fencing.isolation_alone, After::Time(Millis::secs(5)));
    assert_eq!(
        text(policy.with([("acting.unapproved_after", "5m")])),
        "acting.unapproved_after = 5m must be unset, or used with acting.mode or acting.outside = approval"
    );
    assert!(text(policy.with([("acting.mode", "shado")])).contains("automatic"));
}

#[test]
fn windows_and_what_counts_outside_of_them_do_not_contradict() {
    let policy = Policy::presets().remove(0).1;
    let with = |changes: &[(&str, &str)]| {
        policy.with(changes.iter().copied()).map(|policy| policy.acting).map_err(|reason| reason.to_string())
    };
    let day = ("acting.windows", "Mon,Wed 08:00-12:00, Fri..Sun 22:00-02:00,13:00-14:00");
    let acting = with(&[day]).unwrap();
    let windows: Vec<String> = acting.windows.iter().map(ToString::to_string).collect();
    assert_eq!(windows, ["Mon,Wed 08:00-12:00", "Fri..Sun 22:00-02:00", "13:00-14:00"]);
    let night = Wall(0);
    assert_eq!(acting.mode_in(&acting.hour(night)), Mode::Approval);
    assert_eq!(acting.mode_in(&acting.hour(Wall(13 * 3_600_000))), Mode::Automatic);
    assert!(with(&[day, ("acting.unapproved_after", "10m")]).is_ok(), "outside somebody is asked");
    let shadow = ("acting.outside", "shadow");
    assert!(with(&[day, ("acting.mode", "approval"), shadow, ("acting.unapproved_after", "10m")]).is_ok());
    let refused = [
        (vec![shadow], "acting.outside = shadow must be unset, or used with acting.windows"),
        (
            vec![day, ("acting.outside", "automatic")],
            "acting.outside = automatic must be stricter than acting.mode = automatic",
        ),
        (
            vec![day, ("acting.mode", "approval")],
            "acting.outside = approval (the default) must be stricter than acting.mode = approval",
        ),
        (
            vec![day, shadow, ("acting.unapproved_after", "10m")],
            "acting.unapproved_after = 10m must be unset, or used with acting.mode or acting.outside = approval",
        ),
    ];
    for (changes, reason) in refused {
        assert_eq!(with(&changes).unwrap_err(), reason);
    }
    assert!(with(&[("acting.windows", "Mno 08:00-18:00")]).unwrap_err().contains("did you mean \"Mon\"?"));
    assert!(with(&[("acting.windows", &"08:00-18:00,".repeat(33))]).unwrap_err().contains("more than 32"));
    let both = policy.with([day, shadow]).unwrap();
    assert_eq!(both.with([("acting.windows", ""), ("acting.outside", "")]).unwrap(), policy);
}

#[test]
fn lists_and_tables_are_typed_as_people_type_them() {
    let policy = Policy::presets().remove(0).1;
    let pool = BTreeMap::from([("pool".to_owned(), "gold".to_owned())]);
    for (domains, labels) in [("rack, pdu", "pool=gold"), (r#"["rack","pdu"]"#, r#"{ pool = "gold" }"#)] {
        let changed = policy.with([("spares.differs_in", domains), ("spares.labels", labels)]).unwrap();
        assert_eq!(
            changed.spares,
            Spares {
                differs_in: vec!["rack".into(), "pdu".into()],
                labels: pool.clone(),
                ..policy.spares.clone()
            }
        );
        let emptied = changed.with([("spares.differs_in", ""), ("spares.labels", "")]).unwrap();
        assert_eq!(emptied, policy);
    }
    let chosen = policy.with([("applies.tenants", "acme,foo"), ("applies.labels", "tier=gold")]).unwrap();
    assert_eq!(chosen.applies.to_string(), "tenant acme or foo, label tier=gold");
    assert_eq!(chosen.with([("applies.tenants", ""), ("applies.labels", "")]).unwrap(), policy);
    assert_eq!(policy.with([("spares.strikes_max", "")]).unwrap().spares.strikes_max, None);
    assert!(policy.with([("brakes.hold_above_failed", "")]).is_err(), "it has no default");
    assert!(policy.with([("applies.tenants", "Acme")]).is_err(), "a tenant is a name");
    assert!(policy.with([("spares.labels", "gold")]).is_err(), "a label has a value");
    assert!(policy.with([("spares.strikes_max", "10")]).is_err(), "only ten strikes are kept");
    assert!(policy.with([("spares.differs_in", "[rack")]).is_err());
}

#[test]
fn the_limits_on_faults_follow_the_limit_on_a_degraded_node() {
    let limits = |policy: &Policy| (policy.fault_limits().error, policy.fault_limits().silence);
    let (cautious, quick) = (Policy::presets().remove(0).1, Policy::presets().remove(1).1);
    assert_eq!(limits(&cautious), (Millis::secs(6), Millis::secs(30)));
    assert_eq!(limits(&quick), (Millis::secs(1), Millis::secs(5)));

    let with = |time| cautious.with([("services.fault_after", time)]);
    assert_eq!(limits(&with("2s").unwrap()), (Millis::secs(2), Millis::secs(30)));
    assert_eq!(with("499ms").unwrap_err().to_string(), "services.fault_after = 499ms must be at least 500ms");
    assert_eq!(with("2h").unwrap_err().to_string(), "services.fault_after = 2h must be at most 1h");
}
