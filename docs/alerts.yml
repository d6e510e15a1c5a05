# Alert rules for Prometheus. Every member tells the same of the cluster, so the rules take the maximum over members; what
# only the leader knows is absent at the others. `hactl status` and `hactl explain NAME` say what to do.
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
          action: "`hactl member list` shows who is missing; a majority of the voters must run and reach each other."
      - alert: HaFailoverStuck
        expr: max(ha_failover_stuck) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} failovers are stuck."
          action: "`hactl failover list`, then `hactl explain ID`: it names the proof that is missing."
      - alert: HaFailedNodeNotActedOn
        expr: max by (node, reason) (ha_node_withheld{reason!="unclean"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has failed and is not acted on: {{ $labels.reason }}."
          action: "`hactl explain {{ $labels.node }}` says what it waits for."
      - alert: HaDisarmed
        expr: max(ha_armed) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The cluster has been disarmed for an hour; it watches and does not act.
          action: "`hactl status` says by whom and why; `hactl arm --reason ...` arms it."
      - alert: HaInstanceUncovered
        expr: max(ha_instances_uncovered) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} instances would not come back by themselves if their node were lost."
          action: "`hactl coverage` says what each spare misses."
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
          summary: "{{ $labels.node }} is silent, and the members reach no verdict: {{ $labels.reason }}."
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
          action: "`hactl coverage` names each and what its provider says."
      - alert: HaLossUncovered
        expr: max by (kind) (ha_losses_uncovered) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The loss of {{ $value }} failure domains of the kind {{ $labels.kind }} is not covered."
          action: "`hactl coverage --losing {{ $labels.kind }}/NAME` shows who would be left."
      - alert: HaHardwareNotAsDeclared
        expr: max by (node) (ha_node_mismatch) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has less hardware than is declared, and is no spare."
          action: "`hactl node show {{ $labels.node }}` says what is missing."
      # Members export this counter at 0 for every node; increase() would miss a series that begins at 1.
      - alert: HaQuarantinedNodeOn
        expr: max by (node) (increase(ha_quarantine_power_off_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is quarantined and was found to be on; it is switched off again."
          action: "Somebody switched it on, or its BMC answers again: `hactl events --about node/{{ $labels.node }}`."
      - alert: HaNodeUnclean
        expr: max by (node) (ha_node_withheld{reason="unclean"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} was released, and its cloud could not clean it; it stays quarantined."
          action: "`hactl node show {{ $labels.node }}` says why. Fix that and run `hactl node release {{ $labels.node }}` again."
      - alert: HaProviderDrift
        expr: max by (provider) (ha_provider_drift) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects differ from {{ $labels.provider }} or are gone; a failover would go by the description."
          action: "`hactl openstack drift {{ $labels.provider }}` shows both sides; `hactl openstack import` takes one over."
      - alert: HaMemberBehind
        expr: max by (member) (ha_raft_behind_entries) > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} is {{ $value }} entries behind the leader."
          action: "Look at its disk and its network; `hactl member list -o wide` says whether the cluster could lose another."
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
          summary: "Heartbeats of {{ $labels.node }} do not reach {{ $value }} of the members."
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
          action: "Renew it and restart the member: docs/install.md, Certificates."
      - alert: HaWebhookFailing
        expr: max by (instance) (increase(ha_webhook_notices_total{result="lost"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not deliver notices to its webhook."
          action: "Run `ha-supervisord webhook test` on it. The notices are in its journal."
