# Alert rules for Prometheus. All members report the same cluster state, so the rules take the maximum over members.
# Some metrics come only from the leader. `hactl status` and `hactl explain NAME` say what to do.
# Tested by docs/alerts_test.yml: `promtool test rules docs/alerts_test.yml`.
groups:
  - name: failover-supervisor
    rules:
      - alert: HaNoLeader
        expr: max(ha_raft_has_leader) == 0 or absent(ha_raft_has_leader)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No member sees a leader, so nothing fails over.
          action: "`hactl member list` shows which are down; a majority of the voters must be running and able to reach each other."
      - alert: HaFailoverStuck
        expr: max(ha_failover_stuck) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} failovers are stuck."
          action: "Run `hactl failover list`, then `hactl explain ID` to see which step is blocked."
      - alert: HaFailedNodeNotActedOn
        expr: max by (node, reason) (ha_node_withheld{reason!="unclean"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has failed, but its failover is blocked: {{ $labels.reason }}."
          action: "`hactl explain {{ $labels.node }}` shows what it is waiting for."
      - alert: HaServiceFailed
        expr: max by (name, node) (ha_service_condition{condition="failed"}) unless on (node) ha_node_maintenance
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The service of {{ $labels.name }} has failed on {{ $labels.node }}."
          action: "`hactl explain instance/{{ $labels.name }}` says why."
      # The service of a failed node is unknown too, but has the alerts above.
      - alert: HaServiceUnknown
        expr: max by (name, node) (ha_service_condition{condition="unknown"}) unless on (node) (ha_node_maintenance or ha_node_verdict{verdict="failed"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not report on the service of {{ $labels.name }}."
          action: "Run `systemctl status ha-agent-hold` on {{ $labels.node }}."
      - alert: HaDisarmed
        expr: max(ha_armed) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The cluster has been disarmed for an hour; automatic failover is off.
          action: "`hactl status` shows who disarmed it and why. Arm it with `hactl arm --reason TEXT`."
      - alert: HaInstanceUncovered
        expr: max(ha_instances_uncovered) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances would not fail over automatically if their node failed."
          action: "`hactl coverage` shows the reason for each instance."
      - alert: HaNodeUnfenceable
        expr: max by (node, fault) (ha_node_fence_fault{impact="unfenceable"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot be fenced: {{ $labels.fault }}."
          action: "`hactl node check {{ $labels.node }}` says how to fix it."
      - alert: HaFencingAtRisk
        expr: max by (node, fault) (ha_node_fence_fault{impact="at_risk"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} can still be fenced, but a fence device has a fault: {{ $labels.fault }}."
          action: "`hactl node check {{ $labels.node }}` says how to fix it."
      - alert: HaNodeUnjudged
        expr: max by (node, reason) (ha_node_unjudged) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is silent, and the members cannot decide whether it has failed: {{ $labels.reason }}."
          action: "`hactl explain {{ $labels.node }}` says why."
      - alert: HaSpareDrillFailed
        expr: max by (node) (ha_spare_drill_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: "Spare {{ $labels.node }} failed its drill."
          action: "`hactl node show {{ $labels.node }}` says why. Repair it and drill it again, or cordon it."
      - alert: HaCheckFailed
        expr: max by (kind, finding) (ha_checks_failed) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} checks failed: {{ $labels.finding }}."
          action: "`hactl coverage` lists each one with its provider's error."
      - alert: HaLossUncovered
        expr: max by (kind) (ha_losses_uncovered) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "Losing any of {{ $value }} failure domains of kind {{ $labels.kind }} would cause an outage."
          action: "`hactl coverage --losing {{ $labels.kind }}/NAME` shows which instances would have no spare."
      - alert: HaHardwareNotAsDeclared
        expr: max by (node) (ha_node_mismatch) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has less hardware than the inventory declares, so it cannot serve as a spare."
          action: "`hactl node show {{ $labels.node }}` says what is missing."
      # Members export this counter at 0 for every node; increase() would miss a series that begins at 1.
      - alert: HaQuarantinedNodeOn
        expr: max by (node) (increase(ha_quarantine_power_off_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is quarantined but was found powered on; the cluster is powering it off again."
          action: "Someone powered it on, or its BMC is reachable again. See `hactl events --about node/{{ $labels.node }}`."
      - alert: HaNodeUnclean
        expr: max by (node) (ha_node_withheld{reason="unclean"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} was released, but its cloud could not clean it; it stays quarantined."
          action: "`hactl node show {{ $labels.node }}` says why. Fix that and run `hactl node release {{ $labels.node }}` again."
      - alert: HaProviderDrift
        expr: max by (provider) (ha_provider_drift) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects differ from {{ $labels.provider }} or are gone; a failover would use the outdated inventory."
          action: "`hactl openstack drift {{ $labels.provider }}` shows the differences; `hactl openstack import` updates the inventory."
      - alert: HaMemberBehind
        expr: max by (member) (ha_raft_behind_entries) > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is {{ $value }} entries behind the leader."
          action: "Check its disk and network; `hactl member list -o wide` shows whether the quorum would survive another failure."
      - alert: HaMemberDown
        expr: max by (member) (ha_member_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is down or cut off from the leader."
          action: "Run `systemctl status ha-supervisord` on it; `hactl member list` shows its address."
      - alert: HaFailoverHappened
        expr: time() - max by (node) (ha_failover_start_timestamp_seconds{trigger="failure"}) < 1800
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} failed, and a failover began in the last 30 minutes."
          action: "`hactl explain {{ $labels.node }}` shows the cause and the result."
      - alert: HaNodeQuarantined
        expr: max by (node) (ha_node_state{state="quarantined"}) unless on (node) ha_node_maintenance
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is quarantined and cannot serve as a spare."
          action: "Repair it, then run `hactl node release {{ $labels.node }} --reason ...`."
      - alert: HaAgentSilent
        expr: sum by (node) (ha_agent_silent) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Heartbeats from {{ $labels.node }} do not reach {{ $value }} of the members."
          action: "`hactl explain {{ $labels.node }}` shows which. Check the agent's service, key and list of members."
      - alert: HaNodeDegraded
        expr: max by (node) (ha_node_verdict{verdict="gray"}) and on (node) ha_node_state{state="active"} unless on (node) ha_node_maintenance
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is reachable, but heartbeats or disk writes are missing."
          action: "`hactl explain {{ $labels.node }}` says which."
      - alert: HaCertificateExpiring
        expr: min by (instance, certificate) (ha_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.certificate }}.pem of {{ $labels.instance }} expires within 30 days."
          action: "Copy ca.key into that member's directory and run `ha-supervisord renew`."
      - alert: HaUserExpiring
        expr: max by (user) (ha_user_expiry_timestamp_seconds) - time() > 0 < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The access of user {{ $labels.user }} expires within 7 days."
          action: "Run `hactl user set {{ $labels.user }} --until TIME`, or remove the user."
      - alert: HaBackupFailed
        expr: max(ha_backups_failed) > 0
        labels: {severity: warning}
        annotations:
          summary: "The last scheduled backup of an instance failed."
          action: "`hactl status` names the instance, and `hactl instance show` the reason."
      - alert: HaWebhookFailing
        expr: max by (instance) (increase(ha_webhook_notices_total{result="lost"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not deliver notifications to its webhook."
          action: "Run `ha-supervisord webhook test` on it. The notifications are in its journal."
