# promtool test rules docs/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  # A calm cluster, told by two members; the second does not lead and knows no coverage.
  - interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '1+0x400'}
      - {series: 'ha_raft_has_leader{instance="m2"}', values: '1+0x400'}
      - {series: 'ha_failover_stuck{instance="m1"}', values: '0+0x400'}
      - {series: 'ha_armed{instance="m1"}', values: '1+0x400'}
      - {series: 'ha_instances_uncovered{instance="m1"}', values: '0+0x400'}
      - {series: 'ha_checks_failed{instance="m1",kind="port",finding="absent"}', values: '0+0x400'}
      - {series: 'ha_losses_uncovered{instance="m1",kind="rack"}', values: '0+0x400'}
      - {series: 'ha_provider_drift{instance="m1",provider="cloud"}', values: '0+0x400'}
      - {series: 'ha_quarantine_power_off_total{instance="m1",node="n4"}', values: '3+0x400'}
      - {series: 'ha_raft_behind_entries{instance="m1",member="2"}', values: '3+0x400'}
    alert_rule_test:
      - {eval_time: 90m, alertname: HaNoLeader, exp_alerts: []}
      - {eval_time: 90m, alertname: HaFailoverStuck, exp_alerts: []}
      - {eval_time: 90m, alertname: HaFailedNodeNotActedOn, exp_alerts: []}
      - {eval_time: 90m, alertname: HaDisarmed, exp_alerts: []}
      - {eval_time: 90m, alertname: HaInstanceUncovered, exp_alerts: []}
      - {eval_time: 90m, alertname: HaCheckFailed, exp_alerts: []}
      - {eval_time: 90m, alertname: HaLossUncovered, exp_alerts: []}
      - {eval_time: 90m, alertname: HaHardwareNotAsDeclared, exp_alerts: []}
      - {eval_time: 90m, alertname: HaProviderDrift, exp_alerts: []}
      - {eval_time: 90m, alertname: HaQuarantinedNodeOn, exp_alerts: []}
      - {eval_time: 90m, alertname: HaNodeUnclean, exp_alerts: []}
      - {eval_time: 90m, alertname: HaMemberBehind, exp_alerts: []}
  # Everything that can be wrong; one member still sees a leader at first, later none answers.
  - interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '0+0x400'}
      - {series: 'ha_raft_has_leader{instance="m2"}', values: '1+0x8 0+0x392'}
      - {series: 'ha_failover_stuck{instance="m1"}', values: '1+0x400'}
      - {series: 'ha_node_withheld{instance="m1",node="n7",reason="no_fitting_spare"}', values: '1+0x400'}
      - {series: 'ha_node_withheld{instance="m2",node="n7",reason="no_fitting_spare"}', values: '1+0x400'}
      - {series: 'ha_armed{instance="m1"}', values: '0+0x400'}
      - {series: 'ha_instances_uncovered{instance="m1"}', values: '2+0x400'}
      - {series: 'ha_checks_failed{instance="m1",kind="port",finding="absent"}', values: '2+0x400'}
      - {series: 'ha_losses_uncovered{instance="m1",kind="rack"}', values: '3+0x400'}
      - {series: 'ha_node_mismatch{instance="m1",node="n3"}', values: '1+0x400'}
      - {series: 'ha_provider_drift{instance="m1",provider="cloud"}', values: '2+0x400'}
      - {series: 'ha_quarantine_power_off_total{instance="m1",node="n4"}', values: '0+0x20 1+0x380'}
      - {series: 'ha_node_withheld{instance="m1",node="n5",reason="unclean"}', values: '1+0x400'}
      - {series: 'ha_raft_behind_entries{instance="m1",member="2"}', values: '5000+0x400'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaNoLeader, exp_alerts: []}
      - eval_time: 5m
        alertname: HaNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No member sees a leader, so nothing that fails is brought back.
              action: "`hactl member list` shows who is missing; a majority of the voters must run and reach each other."
      - eval_time: 5m
        alertname: HaFailoverStuck
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 1 failovers need a human.
              action: "`hactl failover list`, then `hactl explain ID`: it names the proof that is missing."
      - eval_time: 5m
        alertname: HaFailedNodeNotActedOn
        exp_alerts:
          - exp_labels: {severity: critical, node: n7, reason: no_fitting_spare}
            exp_annotations:
              summary: "n7 has failed and is not acted on: no_fitting_spare."
              action: "`hactl explain n7` says what it waits for."
      - {eval_time: 30m, alertname: HaDisarmed, exp_alerts: []}
      - eval_time: 90m
        alertname: HaDisarmed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The cluster has been disarmed for an hour; it watches and does not act.
              action: "`hactl status` says by whom and why; `hactl arm --reason ...` arms it."
      - eval_time: 10m
        alertname: HaInstanceUncovered
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 instances would not come back by themselves if their node were lost.
              action: "`hactl coverage` says what each spare misses."
      - eval_time: 20m
        alertname: HaCheckFailed
        exp_alerts:
          - exp_labels: {severity: warning, kind: port, finding: absent}
            exp_annotations:
              summary: "2 objects of the kind port that failovers would need are not fine: absent."
              action: "`hactl coverage` names each and what its provider says."
      - eval_time: 90m
        alertname: HaLossUncovered
        exp_alerts:
          - exp_labels: {severity: info, kind: rack}
            exp_annotations:
              summary: The loss of 3 failure domains of the kind rack is not covered.
              action: "`hactl coverage --losing rack/NAME` shows who would be left."
      - eval_time: 15m
        alertname: HaHardwareNotAsDeclared
        exp_alerts:
          - exp_labels: {severity: warning, node: n3}
            exp_annotations:
              summary: n3 has less hardware than is declared, and is no spare.
              action: "`hactl node show n3` says what is missing."
      - eval_time: 10m
        alertname: HaQuarantinedNodeOn
        exp_alerts:
          - exp_labels: {severity: warning, node: n4}
            exp_annotations:
              summary: n4 is quarantined and was found to be on; it is switched off again.
              action: "Somebody switched it on, or its BMC answers again: `hactl events --about node/n4`."
      - eval_time: 10m
        alertname: HaNodeUnclean
        exp_alerts:
          - exp_labels: {severity: warning, node: n5}
            exp_annotations:
              summary: n5 was released, and its cloud could not clean it; it stays quarantined.
              action: "`hactl node show n5` says why. See to it, and `hactl node release n5` again."
      - eval_time: 20m
        alertname: HaProviderDrift
        exp_alerts:
          - exp_labels: {severity: warning, provider: cloud}
            exp_annotations:
              summary: "2 objects are other at cloud than described, or gone; a failover would go by the description."
              action: "`hactl openstack drift cloud` shows both sides; `hactl openstack import` takes one over."
      - eval_time: 5m
        alertname: HaMemberBehind
        exp_alerts:
          - exp_labels: {severity: warning, member: "2"}
            exp_annotations:
              summary: Member 2 is 5000 entries behind the leader.
              action: "Look at its disk and its network; `hactl member list -o wide` says whether the cluster could lose another."
  # Fence checks. The BMC of n3 only restarts; the leader changes while n1 stays unfenceable.
  - interval: 15s
    input_series:
      - {series: 'ha_node_fence_fault{instance="m1",node="n1",fault="password",impact="unfenceable"}', values: '1+0x9 stale'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n1",fault="password",impact="unfenceable"}', values: '_x10 1+0x90'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n2",fault="sessions_full",impact="at_risk"}', values: '_x10 1+0x90'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n3",fault="unreachable",impact="unfenceable"}', values: '_x16 1+0x12 stale'}
    alert_rule_test:
      - eval_time: 6m
        alertname: HaNodeUnfenceable
        exp_alerts:
          - exp_labels: {severity: critical, node: n1, fault: password}
            exp_annotations:
              summary: "n1 cannot be fenced: password."
              action: "`hactl node check n1` says how to fix it."
      - eval_time: 20m
        alertname: HaFencingAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, node: n2, fault: sessions_full}
            exp_annotations:
              summary: "n2 can still be fenced, but a fence device has a fault: sessions_full."
              action: "`hactl node check n2` says how to fix it."
  - interval: 15s
    input_series:
      - {series: 'ha_spare_drill_failed{instance="m1",node="s1"}', values: '1+0x8'}
      - {series: 'ha_spare_drill_failed{instance="m1",node="s2"}', values: '0+0x8'}
    alert_rule_test:
      - eval_time: 1m
        alertname: HaSpareDrillFailed
        exp_alerts:
          - exp_labels: {severity: warning, node: s1}
            exp_annotations:
              summary: Spare s1 failed its drill.
              action: "`hactl node show s1` says why. Repair it and drill it again, or cordon it."
  - interval: 15s
    input_series:
      - {series: 'ha_node_unjudged{instance="m1",node="n1",reason="cannot_probe"}', values: '1+0x16'}
      - {series: 'ha_node_unjudged{instance="m1",node="n2",reason="cannot_probe"}', values: '_x10 1+0x6'}
    alert_rule_test:
      - eval_time: 3m
        alertname: HaNodeUnjudged
        exp_alerts:
          - exp_labels: {severity: critical, node: n1, reason: cannot_probe}
            exp_annotations:
              summary: "n1 is silent, and the members reach no verdict: cannot_probe."
              action: "`hactl explain n1` says why."
