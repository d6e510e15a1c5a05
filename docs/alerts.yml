# Alert rules for Prometheus. Tested by `promtool test rules docs/alerts_test.yml`.
groups:
  # These render the leader's list of problems, which also gives the severity. Planned work is `info`, and raises no alert.
  - name: failover-supervisor
    rules:
      # Whatever keeps clients from being served, by any code. The delay outlasts a restart or a failover.
      - alert: HaInstanceDown
        expr: max by (name) (ha_problem{impact=~"service_down|down",severity!="info"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} has been down for 5 minutes."
          action: "`hactl status` says why, and what to do."
      - alert: HaSecondWriter
        expr: max by (severity, name, node) (ha_problem{code=~"strays|address_claimed|volume_claimed",severity!="info"})
        annotations:
          summary: "A volume, an address or a unit of {{ $labels.name }} is also in use elsewhere."
          action: "`hactl status` says what {{ $labels.node }} has found, and what to do."
      - alert: HaNodeNotBlocklisted
        expr: max by (severity, node) (ha_problem{code="not_blocklisted",severity!="info"})
        annotations:
          summary: "{{ $labels.node }} is fenced, but has lost its blocklist entry and may write again."
          action: "`hactl status` says why the entry is not back yet, and what to do."
      - alert: HaSplitBrain
        expr: max by (severity, name) (ha_problem{code="split_brain",severity!="info"})
        annotations:
          summary: "Both copies of a DRBD volume of {{ $labels.name }} have writes that the other lacks."
          action: "`hactl status` names the copy that is not in use, and says how to discard it."
      - alert: HaFailoverStuck
        expr: max by (severity, about, name) (ha_problem{code="failover_stuck",severity!="info"})
        for: 1m
        annotations:
          summary: "{{ $labels.about }}{{ with $labels.name }} of {{ . }}{{ end }} is stuck."
          action: "`hactl status` says what to do, and `hactl explain {{ $labels.about }}` which step is blocked."
      - alert: HaFailedNodeNotActedOn
        expr: max by (severity, name, node, reason) (ha_problem{code="instance_down",severity!="info"})
        for: 1m
        annotations:
          summary: "{{ $labels.name }} is down: {{ $labels.node }} has failed, but its failover is blocked: {{ $labels.reason }}."
          action: "`hactl explain {{ $labels.node }}` shows what it is waiting for."
      - alert: HaServiceFailed
        expr: max by (severity, name, node) (ha_problem{code=~"dependency_failed|service_failed",severity!="info"})
        for: 30s
        annotations:
          summary: "The service of {{ $labels.name }} has failed on {{ $labels.node }}."
          action: "`hactl explain instance/{{ $labels.name }}` says why."
      - alert: HaServiceUnreachable
        expr: max by (severity, name, node) (ha_problem{code="service_unreachable",severity!="info"})
        for: 30s
        annotations:
          summary: "A spare does not reach {{ $labels.name }} on {{ $labels.node }}, so its clients may not either."
          action: "`hactl status` says which switch ports and firewalls to check."
      - alert: HaServiceUnknown
        expr: max by (severity, name, node) (ha_problem{code="service_unknown",severity!="info"})
        for: 2m
        annotations:
          summary: "{{ $labels.node }} does not report on the service of {{ $labels.name }}."
          action: "Run `systemctl status ha-agent-hold` on {{ $labels.node }}."
      - alert: HaDisarmed
        expr: max by (severity) (ha_problem{code=~"disarmed|unverified",severity!="info"})
        for: 1h
        annotations:
          summary: The cluster has been disarmed for an hour; automatic failover is off.
          action: "`hactl status` shows who disarmed it and why. Arm it with `hactl arm --reason TEXT`."
      - alert: HaInstanceUncovered
        expr: count by (severity) (max by (severity, name) (ha_problem{code="unprotected",severity!="info"}))
        for: 5m
        annotations:
          summary: "{{ $value }} instances would not fail over automatically if their node failed."
          action: "`hactl coverage` shows the reason for each instance."
      - alert: HaNodeUnfenceable
        expr: max by (node, fault) (ha_node_fence_fault{impact="unfenceable"}) and on (node) ha_problem{code="unfenceable",severity!="info"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot be fenced: {{ $labels.fault }}."
          action: "`hactl node check {{ $labels.node }}` says how to fix it."
      - alert: HaFencingAtRisk
        expr: max by (node, fault) (ha_node_fence_fault{impact="at_risk"}) and on (node) ha_problem{code="fencing_at_risk",severity!="info"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} can still be fenced, but a fence device has a fault: {{ $labels.fault }}."
          action: "`hactl node check {{ $labels.node }}` says how to fix it."
      - alert: HaNodeUnjudged
        expr: max by (severity, node, reason) (ha_problem{code=~"unjudged|never_heard",severity!="info"})
        for: 2m
        annotations:
          summary: "{{ $labels.node }} is silent, and the members cannot decide whether it has failed: {{ $labels.reason }}."
          action: "`hactl explain {{ $labels.node }}` says why."
      - alert: HaHardwareFault
        expr: max by (severity, node) (ha_problem{code="hardware_fault",severity!="info"})
        for: 1m
        annotations:
          summary: "The BMC of {{ $labels.node }} reports a hardware fault."
          action: "`hactl node show {{ $labels.node }}` says which. Repair it, or accept it with `hactl node acknowledge`."
      - alert: HaWatchdogFault
        expr: max by (severity, node) (ha_problem{code="watchdog_fault",severity!="info"})
        for: 2m
        annotations:
          summary: "The watchdog of {{ $labels.node }} is no fence, or the node gets no lease."
          action: "`hactl status` says why, and what to do."
      - alert: HaSpareDrillFailed
        expr: max by (severity, node) (ha_problem{code="drill_failed",severity!="info"})
        annotations:
          summary: "Spare {{ $labels.node }} failed its drill."
          action: "`hactl node show {{ $labels.node }}` says why. Repair it and drill it again, or cordon it."
      - alert: HaHardwareNotAsDeclared
        expr: max by (severity, node) (ha_problem{code="hardware_mismatch",severity!="info"})
        for: 10m
        annotations:
          summary: "{{ $labels.node }} has less hardware than the inventory declares, so it cannot serve as a spare."
          action: "`hactl node show {{ $labels.node }}` says what is missing."
      - alert: HaNodeUnclean
        expr: max by (severity, node) (ha_problem{code="unclean",severity!="info"})
        for: 1m
        annotations:
          summary: "{{ $labels.node }} was released, but its cloud could not clean it; it stays quarantined."
          action: "`hactl node show {{ $labels.node }}` says why. Fix that and run `hactl node release {{ $labels.node }}` again."
      - alert: HaMemberDown
        expr: max by (severity, member) (label_replace(ha_problem{code=~"member_silent|member_unheard",severity!="info"}, "member", "$1", "about", "member/m(.*)"))
        for: 1m
        annotations:
          summary: "Member {{ $labels.member }} is down or cut off from the leader."
          action: "Run `systemctl status ha-supervisord` on it; `hactl member list` shows its address."
      - alert: HaNodeQuarantined
        expr: max by (severity, node) (ha_problem{code=~"quarantined|not_isolated|quarantined_running",severity!="info"})
        for: 15m
        annotations:
          summary: "{{ $labels.node }} is quarantined and cannot serve as a spare."
          action: "`hactl status` says what to do before you release it."
      - alert: HaAgentSilent
        expr: max by (severity, node) (ha_problem{code="agent_silent",severity!="info"})
        for: 2m
        annotations:
          summary: "Heartbeats from {{ $labels.node }} do not reach every member."
          action: "`hactl explain {{ $labels.node }}` shows which. Check the agent's service, key and list of members."
      - alert: HaNodeDegraded
        expr: max by (severity, node) (ha_problem{code="degraded",severity!="info"})
        for: 2m
        annotations:
          summary: "{{ $labels.node }} is reachable, but heartbeats or disk writes are missing."
          action: "`hactl explain {{ $labels.node }}` says which."
      - alert: HaUserExpiring
        expr: max by (severity, user) (label_replace(ha_problem{code="user_expiring",severity!="info"}, "user", "$1", "about", "user/(.*)"))
        annotations:
          summary: "The access of user {{ $labels.user }} expires within 7 days, or has expired."
          action: "Run `hactl user set {{ $labels.user }} --until TIME`, or remove the user."
      - alert: HaBackupFailed
        expr: max by (severity, name) (ha_problem{code="backup_failed",severity!="info"})
        annotations:
          summary: "The last scheduled instance backup of {{ $labels.name }} failed."
          action: "`hactl instance show {{ $labels.name }}` says why."
      # Every code that has no alert of its own.
      - alert: HaProblem
        expr: max by (severity, code, about) (ha_problem{code!~"strays|address_claimed|volume_claimed|not_blocklisted|split_brain|failover_stuck|instance_down|dependency_failed|service_failed|service_unreachable|service_unknown|disarmed|unverified|unprotected|unfenceable|fencing_at_risk|unjudged|never_heard|hardware_fault|watchdog_fault|drill_failed|hardware_mismatch|unclean|member_silent|member_unheard|quarantined|not_isolated|quarantined_running|agent_silent|degraded|user_expiring|backup_failed|certificate_expiring|untold",severity!="info"})
        for: 10m
        annotations:
          summary: "{{ $labels.about }} has the problem {{ $labels.code }}."
          action: "`hactl status` says what is wrong, and what to do."
  # What the leader cannot report, past events, and measurements.
  - name: failover-supervisor-measurements
    rules:
      - alert: HaNoLeader
        expr: max(ha_raft_has_leader) == 0 or absent(ha_raft_has_leader) or max(ha_problem{code="not_acting",about=~"member/.*"} and on (instance) ha_raft_is_leader == 1)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: The cluster has no working leader, so nothing fails over.
          action: "`hactl member list` shows which are down; a majority of the voters must be running and able to reach each other."
      - alert: HaCertificateExpiring
        expr: min by (instance, certificate) (ha_certificate_expiry_timestamp_seconds) - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.certificate }}.pem of {{ $labels.instance }} expires within 30 days."
          action: "Replace console.pem yourself. For any other, copy ca.key into that member's directory and run `ha-supervisord renew`."
      - alert: HaFailoverHappened
        expr: time() - max by (node) (ha_failover_start_timestamp_seconds{trigger="failure"}) < 1800
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} failed, and a failover began in the last 30 minutes."
          action: "`hactl explain {{ $labels.node }}` shows the cause and the result."
      # Members export this counter at 0 for every node; increase() would miss a series that begins at 1.
      - alert: HaQuarantinedNodeOn
        expr: max by (node) (increase(ha_quarantine_power_off_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is quarantined but was found powered on; the cluster is powering it off again."
          action: "Someone powered it on, or its BMC is reachable again. See `hactl events --about node/{{ $labels.node }}`."
      - alert: HaLossUncovered
        expr: max by (kind) (ha_losses_uncovered) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "Losing any of {{ $value }} failure domains of kind {{ $labels.kind }} would cause an outage."
          action: "`hactl coverage --losing {{ $labels.kind }}/NAME` shows which instances would have no spare."
      - alert: HaCheckFailed
        expr: max by (kind, finding) (ha_checks_failed) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} checks failed: {{ $labels.finding }}."
          action: "`hactl coverage` lists each one with its provider's error."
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
      - alert: HaWebhookFailing
        expr: max by (instance) (increase(ha_webhook_notices_total{result="lost"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not deliver notifications to its webhook."
          action: "Run `hactl webhook test`, or `ha-supervisord webhook test` on it for its own. The notifications are in its journal."
