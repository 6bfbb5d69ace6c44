# Alert rules for Prometheus. They expect a job named "accordd" that scrapes /metrics/prometheus on every node.
groups:
  - name: accordd
    rules:
      - alert: AccorddNodeDown
        expr: up{job="accordd"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it again; the others' journals grow meanwhile."
      - alert: AccorddNodeNotReady
        expr: accordd_ready == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready. /health/ready has the reason."
      # Covers every condition that has no alert of its own below, also those of later releases.
      - alert: AccorddDegraded
        expr: >
          accordd_problems{level="degraded",
          condition!~"node_fenced|gc_stalled|move_stalled|transaction_blocked|journal_nearly_full|caught_lying",
          condition!~"backup_silent|backup_behind|full_backup_overdue|rows_differ|node_hung|node_slow|link_failing"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.condition }}. Run accordd status for the details."
      # All nodes report a sick one, so the alert is for that node and not for each reporter.
      - alert: AccorddNodeSick
        expr: max without (instance) (accordd_sick_node) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} is sick: {{ $labels.reason }}. Run accordd status for the details."
      - alert: AccorddDiskNearlyFull
        expr: accordd_disk_free_bytes / accordd_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} free. When it is full, the node refuses writes."
      - alert: AccorddGarbageCollectionStalled
        expr: accordd_problems{condition="gc_stalled"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The GC watermark of {{ $labels.instance }} is old, so its journal grows. accordd status says what it waits for."
      - alert: AccorddMoveStalled
        expr: accordd_problems{condition="move_stalled"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees a move that makes no progress. accordd status says what it waits for."
      - alert: AccorddNodeFenced
        expr: accordd_cluster_fenced_nodes > 0
        labels: { severity: critical }
        annotations:
          summary: "A node is fenced and counts towards no quorum. See accordd node list."
      - alert: AccorddLinkDown
        expr: accordd_link_connected == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no link to node {{ $labels.peer }}."
      - alert: AccorddTransactionBlocked
        expr: accordd_oldest_blocked_seconds > 10
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A transaction is blocked on {{ $labels.instance }}. The console shows what it waits for."
      - alert: AccorddJournalNearlyFull
        expr: accordd_journal_live_bytes / accordd_journal_max_bytes > 0.8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The journal of {{ $labels.instance }} is over 80 % full. At its limit the node refuses writes."
      - alert: AccorddTransactionsFailing
        expr: >
          sum without (outcome, path) (rate(accordd_transactions_total{outcome!="applied"}[5m]))
          / sum without (outcome, path) (rate(accordd_transactions_total[5m])) > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the transactions on {{ $labels.instance }} fail or have an unknown outcome."
      - alert: AccorddHighLatency
        expr: histogram_quantile(0.99, rate(accordd_latency_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of latency on {{ $labels.instance }} is over a second."
      - alert: AccorddClockSkew
        expr: increase(accordd_clock_skew_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses transactions from a clock that is ahead. Synchronise the clocks."
      - alert: AccorddRowsDiffer
        expr: accordd_problems{condition="rows_differ"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows of rows that differ between replicas or from a view. accordd check names them and the cure."
      - alert: AccorddCaughtLying
        expr: accordd_caught_lying > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has evidence against a node or client. See the table accord.evidence."
      - alert: AccorddCertificateExpiring
        expr: accordd_tls_certificate_expiry_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 14 days. Run accordd keygen --tls --renew."
      - alert: AccorddKeyExpiring
        expr: accordd_key_expiry_seconds - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "An identity or grant on {{ $labels.instance }} expires within 30 days. Run accordd keys show."
      - alert: AccorddBackupBehind
        expr: >
          accordd_backup_restorable_age_seconds
          and ignoring (condition, level) accordd_problems{condition=~"backup_silent|backup_behind"} > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows of no restorable moment in the last {{ $value | humanizeDuration }}. accordd status says why."
      - alert: AccorddFullBackupOverdue
        expr: >
          accordd_backup_full_age_seconds
          and ignoring (condition, level) accordd_problems{condition="full_backup_overdue"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} knows of no full backup in the last {{ $value | humanizeDuration }}. accordd status says why."
