# promtool test rules docs/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  # A calm cluster with planned work. The second member does not lead, and reports no problems.
  - interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '1+0x400'}
      - {series: 'ha_raft_has_leader{instance="m2"}', values: '1+0x400'}
      - {series: 'ha_problem{instance="m1",code="maintenance",severity="info",about="node/n1",node="n1",name="web",impact="down",reason="maintenance"}', values: '0+0x400'}
      - {series: 'ha_problem{instance="m1",code="stopped",severity="info",about="instance/db",name="db",node="n2"}', values: '0+0x400'}
      - {series: 'ha_problem{instance="m1",code="failover_running",severity="info",about="failover/f3",name="app",impact="down"}', values: '0+0x400'}
      - {series: 'ha_problem{instance="m1",code="untold",severity="warning",about="instance/web",name="web",node="n1"}', values: '0+0x400'}
      - {series: 'ha_checks_failed{instance="m1",kind="port",finding="absent"}', values: '0+0x400'}
      - {series: 'ha_losses_uncovered{instance="m1",kind="rack"}', values: '0+0x400'}
      - {series: 'ha_provider_drift{instance="m1",provider="cloud"}', values: '0+0x400'}
      - {series: 'ha_quarantine_power_off_total{instance="m1",node="n4"}', values: '3+0x400'}
      - {series: 'ha_raft_behind_entries{instance="m1",member="2"}', values: '3+0x400'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 90m, exp_samples: []}
  # Everything that can be wrong; one member still sees a leader at first, later none answers.
  - interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '0+0x400'}
      - {series: 'ha_raft_has_leader{instance="m2"}', values: '1+0x8 0+0x392'}
      - {series: 'ha_problem{instance="m1",code="failover_stuck",severity="critical",about="failover/f9",name="db",node="n6",impact="down"}', values: '1+0x400'}
      - {series: 'ha_problem{instance="m1",code="spare_failed",severity="warning",about="node/n8",node="n8"}', values: '1+0x400'}
      - {series: 'ha_problem{instance="m1",code="instance_down",severity="critical",about="instance/web",name="web",node="n7",impact="down",reason="no_fitting_spare"}', values: '1+0x400'}
      - {series: 'ha_problem{instance="m1",code="disarmed",severity="warning",about="cluster"}', values: '0+0x400'}
      - {series: 'ha_problem{instance="m1",code="unprotected",severity="warning",about="instance/a",name="a",node="n1"}', values: '1+0x400'}
      - {series: 'ha_problem{instance="m1",code="unprotected",severity="warning",about="instance/b",name="b",node="n2"}', values: '1+0x400'}
      - {series: 'ha_checks_failed{instance="m1",kind="port",finding="absent"}', values: '2+0x400'}
      - {series: 'ha_losses_uncovered{instance="m1",kind="rack"}', values: '3+0x400'}
      - {series: 'ha_problem{instance="m1",code="hardware_mismatch",severity="warning",about="node/n3",node="n3"}', values: '1+0x400'}
      - {series: 'ha_provider_drift{instance="m1",provider="cloud"}', values: '2+0x400'}
      - {series: 'ha_quarantine_power_off_total{instance="m1",node="n4"}', values: '0+0x20 1+0x380'}
      - {series: 'ha_problem{instance="m1",code="unclean",severity="warning",about="node/n5",node="n5"}', values: '1+0x400'}
      - {series: 'ha_raft_behind_entries{instance="m1",member="2"}', values: '5000+0x400'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaNoLeader, exp_alerts: []}
      - eval_time: 5m
        alertname: HaNoLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The cluster has no working leader, so nothing fails over.
              action: "`hactl member list` shows which are down; a majority of the voters must be running and able to reach each other."
      - eval_time: 5m
        alertname: HaFailoverStuck
        exp_alerts:
          - exp_labels: {severity: critical, about: failover/f9, name: db}
            exp_annotations:
              summary: failover/f9 of db is stuck.
              action: "`hactl status` says what to do, and `hactl explain failover/f9` which step is blocked."
      - eval_time: 6m
        alertname: HaInstanceDown
        exp_alerts:
          - exp_labels: {severity: critical, name: db}
            exp_annotations: {summary: db has been down for 5 minutes., action: "`hactl status` says why, and what to do."}
          - exp_labels: {severity: critical, name: web}
            exp_annotations: {summary: web has been down for 5 minutes., action: "`hactl status` says why, and what to do."}
      - eval_time: 11m
        alertname: HaProblem
        exp_alerts:
          - exp_labels: {severity: warning, code: spare_failed, about: node/n8}
            exp_annotations: {summary: node/n8 has the problem spare_failed., action: "`hactl status` says what is wrong, and what to do."}
      - eval_time: 5m
        alertname: HaFailedNodeNotActedOn
        exp_alerts:
          - exp_labels: {severity: critical, name: web, node: n7, reason: no_fitting_spare}
            exp_annotations:
              summary: "web is down: n7 has failed, but its failover is blocked: no_fitting_spare."
              action: "`hactl explain n7` shows what it is waiting for."
      - {eval_time: 30m, alertname: HaDisarmed, exp_alerts: []}
      - eval_time: 90m
        alertname: HaDisarmed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The cluster has been disarmed for an hour; automatic failover is off.
              action: "`hactl status` shows who disarmed it and why. Arm it with `hactl arm --reason TEXT`."
      - eval_time: 10m
        alertname: HaInstanceUncovered
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 2 instances would not fail over automatically if their node failed.
              action: "`hactl coverage` shows the reason for each instance."
      - eval_time: 20m
        alertname: HaCheckFailed
        exp_alerts:
          - exp_labels: {severity: warning, kind: port, finding: absent}
            exp_annotations:
              summary: "2 port checks failed: absent."
              action: "`hactl coverage` lists each one with its provider's error."
      - eval_time: 90m
        alertname: HaLossUncovered
        exp_alerts:
          - exp_labels: {severity: info, kind: rack}
            exp_annotations:
              summary: Losing any of 3 failure domains of kind rack would cause an outage.
              action: "`hactl coverage --losing rack/NAME` shows which instances would have no spare."
      - eval_time: 15m
        alertname: HaHardwareNotAsDeclared
        exp_alerts:
          - exp_labels: {severity: warning, node: n3}
            exp_annotations:
              summary: n3 has less hardware than the inventory declares, so it cannot serve as a spare.
              action: "`hactl node show n3` says what is missing."
      - eval_time: 10m
        alertname: HaQuarantinedNodeOn
        exp_alerts:
          - exp_labels: {severity: warning, node: n4}
            exp_annotations:
              summary: n4 is quarantined but was found powered on; the cluster is powering it off again.
              action: "Someone powered it on, or its BMC is reachable again. See `hactl events --about node/n4`."
      - eval_time: 10m
        alertname: HaNodeUnclean
        exp_alerts:
          - exp_labels: {severity: warning, node: n5}
            exp_annotations:
              summary: n5 was released, but its cloud could not clean it; it stays quarantined.
              action: "`hactl node show n5` says why. Fix that and run `hactl node release n5` again."
      - eval_time: 20m
        alertname: HaProviderDrift
        exp_alerts:
          - exp_labels: {severity: warning, provider: cloud}
            exp_annotations:
              summary: "2 objects differ from cloud or are gone; a failover would use the outdated inventory."
              action: "`hactl openstack drift cloud` shows the differences; `hactl openstack import` updates the inventory."
      - eval_time: 5m
        alertname: HaMemberBehind
        exp_alerts:
          - exp_labels: {severity: warning, member: "2"}
            exp_annotations:
              summary: Member 2 is 5000 entries behind the leader.
              action: "Check its disk and network; `hactl member list -o wide` shows whether the quorum would survive another failure."
  # Fence checks. The BMC of n3 only restarts; the leader changes while n1 stays unfenceable.
  - interval: 15s
    input_series:
      - {series: 'ha_node_fence_fault{instance="m1",node="n1",fault="password",impact="unfenceable"}', values: '1+0x9 stale'}
      - {series: 'ha_problem{instance="m1",code="unfenceable",severity="critical",about="node/n1",node="n1"}', values: '1+0x9 stale'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n1",fault="password",impact="unfenceable"}', values: '_x10 1+0x90'}
      - {series: 'ha_problem{instance="m2",code="unfenceable",severity="critical",about="node/n1",node="n1"}', values: '_x10 1+0x90'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n2",fault="sessions_full",impact="at_risk"}', values: '_x10 1+0x90'}
      - {series: 'ha_problem{instance="m2",code="fencing_at_risk",severity="warning",about="node/n2",node="n2"}', values: '_x10 1+0x90'}
      - {series: 'ha_node_fence_fault{instance="m2",node="n3",fault="unreachable",impact="unfenceable"}', values: '_x16 1+0x12 stale'}
      - {series: 'ha_problem{instance="m2",code="unfenceable",severity="critical",about="node/n3",node="n3"}', values: '_x16 1+0x12 stale'}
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
      - {series: 'ha_problem{instance="m1",code="hardware_fault",severity="critical",about="node/n1",node="n1"}', values: '1+0x8'}
    alert_rule_test:
      - eval_time: 90s
        alertname: HaHardwareFault
        exp_alerts:
          - exp_labels: {severity: critical, node: n1}
            exp_annotations:
              summary: The BMC of n1 reports a hardware fault.
              action: "`hactl node show n1` says which. Repair it, or accept it with `hactl node acknowledge`."
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="watchdog_fault",severity="warning",about="node/n1",node="n1"}', values: '1+0x12'}
    alert_rule_test:
      - eval_time: 150s
        alertname: HaWatchdogFault
        exp_alerts:
          - exp_labels: {severity: warning, node: n1}
            exp_annotations:
              summary: The watchdog of n1 is no fence, or the node gets no lease.
              action: "`hactl status` says why, and what to do."
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="drill_failed",severity="warning",about="node/s1",node="s1"}', values: '1+0x8'}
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
      - {series: 'ha_problem{instance="m1",code="unjudged",severity="critical",about="node/n1",node="n1",reason="cannot_probe"}', values: '1+0x16'}
      - {series: 'ha_problem{instance="m1",code="unjudged",severity="critical",about="node/n2",node="n2",reason="cannot_probe"}', values: '_x10 1+0x6'}
    alert_rule_test:
      - eval_time: 3m
        alertname: HaNodeUnjudged
        exp_alerts:
          - exp_labels: {severity: critical, node: n1, reason: cannot_probe}
            exp_annotations:
              summary: "n1 is silent, and the members cannot decide whether it has failed: cannot_probe."
              action: "`hactl explain n1` says why."
  # Member 2 only restarts.
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="member_silent",severity="warning",about="member/m2"}', values: '_x4 1 stale'}
      - {series: 'ha_problem{instance="m1",code="member_silent",severity="warning",about="member/m3"}', values: '_ 1+0x5 stale'}
    alert_rule_test:
      - {eval_time: 8m, alertname: HaMemberDown, exp_alerts: []}
      - eval_time: 4m
        alertname: HaMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, member: "3"}
            exp_annotations:
              summary: "Member 3 is down or cut off from the leader."
              action: "Run `systemctl status ha-supervisord` on it; `hactl member list` shows its address."
  # The series is born with the first failover. An evacuation is no alarm.
  - interval: 1m
    input_series:
      - {series: 'ha_failover_start_timestamp_seconds{instance="m1",node="n1",trigger="failure"}', values: '_x5 290+0x40'}
      - {series: 'ha_failover_start_timestamp_seconds{instance="m1",node="n2",trigger="operator"}', values: '_x5 290+0x40'}
    alert_rule_test:
      - {eval_time: 36m, alertname: HaFailoverHappened, exp_alerts: []}
      - eval_time: 5m
        alertname: HaFailoverHappened
        exp_alerts:
          - exp_labels: {severity: warning, node: "n1"}
            exp_annotations:
              summary: "n1 failed, and a failover began in the last 30 minutes."
              action: "`hactl explain n1` shows the cause and the result."
  # n2 is being repaired.
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="quarantined",severity="warning",about="node/n1",node="n1"}', values: '1+0x20'}
      - {series: 'ha_problem{instance="m1",code="quarantined",severity="info",about="node/n2",node="n2"}', values: '1+0x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: HaNodeQuarantined, exp_alerts: []}
      - eval_time: 16m
        alertname: HaNodeQuarantined
        exp_alerts:
          - exp_labels: {severity: warning, node: "n1"}
            exp_annotations:
              summary: "n1 is quarantined and cannot serve as a spare."
              action: "`hactl status` says what to do before you release it."
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="agent_silent",severity="warning",about="node/n1",node="n1"}', values: '1+0x5'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaAgentSilent, exp_alerts: []}
      - eval_time: 3m
        alertname: HaAgentSilent
        exp_alerts:
          - exp_labels: {severity: warning, node: "n1"}
            exp_annotations:
              summary: "Heartbeats from n1 do not reach every member."
              action: "`hactl explain n1` shows which. Check the agent's service, key and list of members."
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="degraded",severity="warning",about="node/n1",node="n1"}', values: '1+0x5'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaNodeDegraded, exp_alerts: []}
      - eval_time: 3m
        alertname: HaNodeDegraded
        exp_alerts:
          - exp_labels: {severity: warning, node: "n1"}
            exp_annotations:
              summary: "n1 is reachable, but heartbeats or disk writes are missing."
              action: "`hactl explain n1` says which."
  # 30 days and 2 minutes are left.
  - interval: 1m
    input_series:
      - {series: 'ha_certificate_expiry_timestamp_seconds{instance="m1",certificate="ca"}', values: '2592120+0x5'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaCertificateExpiring, exp_alerts: []}
      - eval_time: 3m
        alertname: HaCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1", certificate: "ca"}
            exp_annotations:
              summary: "ca.pem of m1 expires within 30 days."
              action: "Replace console.pem yourself. For any other, copy ca.key into that member's directory and run `ha-supervisord renew`."
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="user_expiring",severity="warning",about="user/ci"}', values: '_x2 1+0x3'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaUserExpiring, exp_alerts: []}
      - eval_time: 3m
        alertname: HaUserExpiring
        exp_alerts:
          - exp_labels: {severity: warning, user: "ci"}
            exp_annotations:
              summary: "The access of user ci expires within 7 days, or has expired."
              action: "Run `hactl user set ci --until TIME`, or remove the user."
  - interval: 1m
    input_series:
      - {series: 'ha_problem{instance="m1",code="backup_failed",severity="warning",about="instance/db",name="db"}', values: '_x2 1 1'}
    alert_rule_test:
      - {eval_time: 1m, alertname: HaBackupFailed, exp_alerts: []}
      - eval_time: 3m
        alertname: HaBackupFailed
        exp_alerts:
          - exp_labels: {severity: warning, name: db}
            exp_annotations:
              summary: "The last scheduled instance backup of db failed."
              action: "`hactl instance show db` says why."
  # The first lost notice counts.
  - interval: 1m
    input_series:
      - {series: 'ha_webhook_notices_total{instance="m1",result="lost"}', values: '0+0x2 1+0x5'}
    alert_rule_test:
      - {eval_time: 2m, alertname: HaWebhookFailing, exp_alerts: []}
      - eval_time: 4m
        alertname: HaWebhookFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: "m1"}
            exp_annotations:
              summary: "m1 could not deliver notifications to its webhook."
              action: "Run `hactl webhook test`, or `ha-supervisord webhook test` on it for its own. The notifications are in its journal."
  # A BMC does not answer.
  - interval: 1m
    input_series:
      - {series: 'ha_node_fence_fault{node="n1",fault="unreachable",impact="unfenceable"}', values: '1+0x9'}
      - {series: 'ha_problem{instance="m1",code="unfenceable",severity="critical",about="node/n1",node="n1"}', values: '1+0x9'}
    alert_rule_test:
      - {eval_time: 4m, alertname: HaNodeUnfenceable, exp_alerts: []}
      - eval_time: 6m
        alertname: HaNodeUnfenceable
        exp_alerts:
          - exp_labels: {severity: critical, node: "n1", fault: "unreachable"}
            exp_annotations:
              summary: "n1 cannot be fenced: unreachable."
              action: "`hactl node check n1` says how to fix it."
  # A spare has the volume of an instance mounted.
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="strays",severity="critical",about="instance/a",name="a",node="n2"}', values: '1+0x20'}
    alert_rule_test:
      - eval_time: 15s
        alertname: HaSecondWriter
        exp_alerts:
          - exp_labels: {severity: critical, name: "a", node: "n2"}
            exp_annotations:
              summary: "A volume, an address or a unit of a is also in use elsewhere."
              action: "`hactl status` says what n2 has found, and what to do."
  # A fenced node has lost its blocklist entry.
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="not_blocklisted",severity="critical",about="node/n1",name="a",node="n1"}', values: '1+0x20'}
    alert_rule_test:
      - eval_time: 15s
        alertname: HaNodeNotBlocklisted
        exp_alerts:
          - exp_labels: {severity: critical, node: "n1"}
            exp_annotations:
              summary: "n1 is fenced, but has lost its blocklist entry and may write again."
              action: "`hactl status` says why the entry is not back yet, and what to do."
  # A DRBD volume has a split brain.
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="split_brain",severity="critical",about="instance/a",name="a",node="n1"}', values: '1+0x20'}
    alert_rule_test:
      - eval_time: 15s
        alertname: HaSplitBrain
        exp_alerts:
          - exp_labels: {severity: critical, name: "a"}
            exp_annotations:
              summary: "Both copies of a DRBD volume of a have writes that the other lacks."
              action: "`hactl status` names the copy that is not in use, and says how to discard it."
  # Services fail or are not reported. n3 and n4 are in maintenance.
  - interval: 15s
    input_series:
      - {series: 'ha_problem{instance="m1",code="service_failed",severity="critical",about="instance/a",name="a",node="n1"}', values: '1+0x20'}
      - {series: 'ha_problem{instance="m1",code="service_unknown",severity="warning",about="instance/b",name="b",node="n2"}', values: '1+0x20'}
      - {series: 'ha_problem{instance="m1",code="service_failed",severity="info",about="instance/c",name="c",node="n3"}', values: '1+0x20'}
      - {series: 'ha_problem{instance="m1",code="service_unknown",severity="info",about="instance/d",name="d",node="n4"}', values: '1+0x20'}
    alert_rule_test:
      - {eval_time: 15s, alertname: HaServiceFailed, exp_alerts: []}
      - {eval_time: 1m, alertname: HaServiceUnknown, exp_alerts: []}
      - eval_time: 1m
        alertname: HaServiceFailed
        exp_alerts:
          - exp_labels: {severity: critical, name: "a", node: "n1"}
            exp_annotations:
              summary: "The service of a has failed on n1."
              action: "`hactl explain instance/a` says why."
      - eval_time: 3m
        alertname: HaServiceUnknown
        exp_alerts:
          - exp_labels: {severity: warning, name: "b", node: "n2"}
            exp_annotations:
              summary: "n2 does not report on the service of b."
              action: "Run `systemctl status ha-agent-hold` on n2."
  # a restarts once. b cannot start. The storage of c fails, which first shows as a restart. d is in maintenance.
  - interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '1+0x30'}
      - {series: 'ha_problem{instance="m1",code="service_down",severity="critical",about="instance/a",name="a",node="n1",impact="service_down"}', values: '1+0x5 stale'}
      - {series: 'ha_problem{instance="m1",code="service_down",severity="critical",about="instance/b",name="b",node="n2",impact="service_down"}', values: '1+0x30'}
      - {series: 'ha_problem{instance="m1",code="service_down",severity="critical",about="instance/c",name="c",node="n3",impact="service_down"}', values: '1+0x7 stale'}
      - {series: 'ha_problem{instance="m1",code="dependency_failed",severity="critical",about="instance/c",name="c",node="n3",impact="service_down"}', values: '_x8 1+0x22'}
      - {series: 'ha_problem{instance="m1",code="dependency_failed",severity="info",about="instance/d",name="d",node="n4",impact="service_down"}', values: '1+0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 75s, exp_samples: []}
    alert_rule_test:
      - eval_time: 3m
        alertname: HaServiceFailed
        exp_alerts:
          - exp_labels: {severity: critical, name: "c", node: "n3"}
            exp_annotations:
              summary: "The service of c has failed on n3."
              action: "`hactl explain instance/c` says why."
      - eval_time: 5m
        alertname: HaInstanceDown
        exp_alerts:
          - exp_labels: {severity: critical, name: b}
            exp_annotations: {summary: b has been down for 5 minutes., action: "`hactl status` says why, and what to do."}
          - exp_labels: {severity: critical, name: c}
            exp_annotations: {summary: c has been down for 5 minutes., action: "`hactl status` says why, and what to do."}
  - name: a service that a spare does not reach alerts after half a minute, and a claimed address at once
    interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '1+0x10'}
      - {series: 'ha_problem{instance="m1",code="service_unreachable",severity="critical",about="instance/a",name="a",node="n1"}', values: '1+0x10'}
      - {series: 'ha_problem{instance="m1",code="address_claimed",severity="critical",about="instance/b",name="b",node="n2"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing",alertname="HaSecondWriter"})', eval_time: 0s, exp_samples: [{value: 1}]}
    alert_rule_test:
      - {eval_time: 15s, alertname: HaServiceUnreachable, exp_alerts: []}
      - eval_time: 2m
        alertname: HaServiceUnreachable
        exp_alerts:
          - exp_labels: {severity: critical, name: "a", node: "n1"}
            exp_annotations:
              summary: "A spare does not reach a on n1, so its clients may not either."
              action: "`hactl status` says which switch ports and firewalls to check."
  - name: an engine that does not answer counts as no leader only while its member leads
    interval: 15s
    input_series:
      - {series: 'ha_raft_has_leader{instance="m1"}', values: '1+0x12'}
      - {series: 'ha_raft_is_leader{instance="m1"}', values: '0+0x5 1+0x6'}
      - {series: 'ha_problem{instance="m1",code="not_acting",severity="critical",about="member/m1"}', values: '1+0x12'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="HaNoLeader"})', eval_time: 1m, exp_samples: []}
      - {expr: 'count(ALERTS{alertname="HaNoLeader",alertstate="firing"})', eval_time: 3m, exp_samples: [{value: 1}]}
