# Alerts for varve. docs/alerts.md explains each of them, and what to do.
groups:
  - name: varve
    rules:
      - alert: VarveAgentDown
        expr: up{job=~".*varve.*"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No agent answers at {{ $labels.instance }}"
          description: "Existing containers and policies still work. But new containers are not connected, and changes of policies are not in force there."
      - alert: VarveCheckFailing
        expr: varve_health{check!="nodes",check!="apiserver"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Check {{ $labels.check }} fails at {{ $labels.instance }}"
          description: "`varve status` on the node says why."
      - alert: VarveNodesUnreachable
        expr: count(varve_health{check="nodes"} == 0) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes cannot reach the containers of another node"
          description: "`varve status` names the node and the likely cause."
      - alert: VarveAPIServerUnreachable
        expr: varve_health{check="apiserver"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The agent at {{ $labels.instance }} cannot reach the Kubernetes API server"
          description: "Services and policies may be stale. `varve status` on the node names each address that it tries."
      - alert: VarvePolicyNotInForce
        expr: varve_log_apply_lag > 0 and varve_log_revision == varve_log_revision offset 1m
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} enforces old policies"
          description: "The newest revision is not in force after more than a minute. The old tables stay in force."
      - alert: VarveAssertionViolated
        expr: |
          max by (job, assertion) (varve_assertion_state{state="violated"}) > 0
            or max by (job, assertion) (increase(varve_assertion_violations_total[15m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The assertion {{ $labels.assertion }} is violated, or was in the last 15 minutes"
          description: "`varve assertion check --since 1h` names the change, its author and its undo."
      - alert: VarveAssertionNotChecked
        expr: max by (job, assertion) (varve_assertion_state{state=~"unmatched|undecided"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The assertion {{ $labels.assertion }} does not count as kept"
          description: "One of its ends matches nothing, or varve cannot decide it. `varve assertion check` says why."
      - alert: VarvePolicyNotAsWritten
        expr: max by (problem) (varve_kubernetes_findings{problem=~"reduced_policy|invalid_policy|too_large_policy|waiting_policy"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} policies in Kubernetes are not in force as they are written: {{ $labels.problem }}"
          description: "`varve status` names them, and their events say why."
      - alert: VarveServiceWithoutAddress
        expr: max(varve_lbipam_services_unsatisfied) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} services of type LoadBalancer lack an address"
          description: "`varve status` names the first, and `varve service get` says why."
      - alert: VarveNodeBehind
        expr: scalar(max(varve_log_revision)) - varve_log_revision > 100
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} events behind the cluster"
          description: "The node cannot reach the others, or is too slow."
      - alert: VarveDropsRising
        expr: |
          sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m])) > 1
            and sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m]))
              > 5 * sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m] offset 1h))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Policies drop {{ $value | humanize }} packets a second at {{ $labels.instance }}, far more than an hour ago"
          description: "`varve ui` shows which connections fail, since when, and whose change caused it."
      - alert: VarveMapNearlyFull
        expr: varve_bpf_map_pressure{map_name!~"nat|nat_assured"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "BPF map {{ $labels.map_name }} is {{ $value | humanizePercentage }} full at {{ $labels.instance }}"
          description: "The next large change may not fit, or new connections may be refused."
      - alert: VarveMapFull
        expr: increase(varve_bpf_map_ops_total{outcome="fail"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A change did not fit into BPF map {{ $labels.map_name }} at {{ $labels.instance }}"
          description: "The old tables stay in force."
      - alert: VarveNATNearlyFull
        expr: varve_bpf_map_pressure{map_name=~"nat|nat_assured"} >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "BPF map {{ $labels.map_name }} is {{ $value | humanizePercentage }} full at {{ $labels.instance }}"
          description: "When it is full, new connections can fail. Raise its size with --bpf-map-max nat=ENTRIES."
      - alert: VarveNATPortsNearlyGone
        expr: varve_nat_port_pressure >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the source ports to one destination are taken at {{ $labels.instance }}"
          description: "`varve status` on the node names the destination."
      - alert: VarveNATDrops
        expr: increase(varve_drop_count_total{reason="no free port for translation"}[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "New connections get no source port at {{ $labels.instance }}"
          description: "`varve status` on the node names the destination, and `varve observe --verdict DROPPED` the clients."
      - alert: VarveConntrackDrops
        expr: increase(varve_drop_count_total{reason="conntrack full"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "New connections find no room in conntrack at {{ $labels.instance }}"
          description: "`varve status` on the node names the container that has used up its quota."
      - alert: VarveKernelDiffers
        expr: increase(varve_digest_mismatch_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.digest }} digest does not match at {{ $labels.instance }}"
          description: "The node's tables or state differ from those computed from the log."
      - alert: VarveMapsChangedByOthers
        expr: increase(varve_map_drift_repaired_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Another program changed BPF map {{ $labels.map_name }} at {{ $labels.instance }}"
          description: "The agent has repaired the changes."
      - alert: VarveEndpointsNotReady
        expr: sum by (instance, endpoint_state) (varve_endpoint_state{endpoint_state!="ready"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} containers are {{ $labels.endpoint_state }} at {{ $labels.instance }}"
          description: "`varve endpoint list` names them."
      - alert: VarveLogSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(varve_log_commit_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Events take {{ $value | humanizeDuration }} to be recorded at {{ $labels.instance }}"
          description: "The disk or the network to other voters is slow."
      - alert: VarveClockBehind
        expr: varve_log_clock_behind_seconds > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind the log's time"
          description: "Until the clock has caught up, new events get the time of the last one."
      - alert: VarveHistoryDamaged
        expr: varve_log_history_lost_revisions > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} revisions cannot be read at {{ $labels.instance }}"
          description: "Nothing in force depends on them, but questions about that time cannot be answered."
      - alert: VarveArchiveBehind
        expr: varve_archive_behind_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The archive lacks events of {{ $labels.instance }} that are {{ $value | humanizeDuration }} old"
          description: "If all machines are lost now, these events are lost with them."
      - alert: VarveJetStreamBehind
        expr: varve_jetstream_behind_seconds > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "JetStream lacks events of {{ $labels.instance }} that are {{ $value | humanizeDuration }} old"
          description: "Its consumers do not see the newest changes. The cluster works as before."
      - alert: VarveOutage
        expr: max by (job, in_namespace, kind) (varve_outages_open) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Connections that worked before fail in namespace {{ $labels.in_namespace }} ({{ $labels.kind }})"
          description: "For the cause, its author and the undo, run: varve audit outages{{ with $labels.in_namespace }} -n {{ . }}{{ end }}"
      - alert: VarveUpgradeEndsSoon
        expr: min by (job) (varve_upgrade_finish_timestamp_seconds) - time() < 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The leader finishes the upgrade within a day"
          description: "After that you cannot go back. Run: varve cluster upgrade"
      - alert: VarveUpgradeUnfinished
        expr: max by (job) (varve_upgrade_unfinished) == 1 unless on (job) varve_upgrade_finish_timestamp_seconds
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "An upgrade is not finished, and will not finish by itself"
          description: "New features and corrections wait. Run: varve cluster upgrade"
      - alert: VarveAddressWithoutOwner
        expr: max by (job) (varve_l2_addresses_without_owner) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No node answers for {{ $value }} announced addresses"
          description: "Clients cannot reach these services. `varve status` names an address and the reason."
      - alert: VarveAddressesFlapping
        expr: sum by (job) (changes(varve_l2_moves_total{cause="failure"}[30m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "Announced addresses fail over again and again"
          description: "A node or its link fails repeatedly. Each move can break connections."
      - alert: VarveBGPSessionDown
        expr: varve_bgp_control_plane_session_state == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no BGP session with {{ $labels.neighbor }}"
          description: "That router sends this node no traffic for services or containers."
      - alert: VarveUserCertificateExpiring
        expr: max by (job, name, role) (varve_user_certificate_expiration_timestamp_seconds) - time() < 7 * 86400
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.name }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it with `varve certificate renew`, or revoke it."
      - alert: VarveHistoryNearlyFull
        expr: varve_log_history_bytes > 0.8 * (varve_log_history_max_bytes > 0)
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} will soon delete its oldest events"
          description: "Make a copy of the history, or raise its limit."
      - alert: VarveFlowsLost
        expr: rate(varve_events_lost_total[10m]) > 1
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} sees more flows than it can record"
          description: "The packets are still counted."
      - alert: VarveDNSFailing
        expr: |
          sum by (instance) (rate(varve_proxy_upstream_reply_seconds_count{error!=""}[5m]))
            > 0.1 * sum by (instance) (rate(varve_proxy_upstream_reply_seconds_count[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than a tenth of DNS questions get no answer at {{ $labels.instance }}"
          description: "The DNS servers do not answer, or cannot be reached."
