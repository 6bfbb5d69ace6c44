# For `promtool test rules`: the node "bad" fires every alert, and the node "good" none.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="accordd",instance="bad"}', values: 0x20 }
      - { series: 'up{job="accordd",instance="good"}', values: 1x20 }
      - { series: 'accordd_ready{instance="bad"}', values: 0x20 }
      - { series: 'accordd_ready{instance="good"}', values: 1x19 0 }
      - { series: 'accordd_problems{instance="bad",condition="disk_full",level="degraded"}', values: 1x20 }
      - { series: 'accordd_problems{instance="good",condition="disk_full",level="degraded"}', values: 0x19 1 }
      - { series: 'accordd_problems{instance="bad",condition="gc_stalled",level="degraded"}', values: 1x20 }
      - { series: 'accordd_problems{instance="good",condition="gc_stalled",level="degraded"}', values: 0x19 1 }
      - { series: 'accordd_problems{instance="bad",condition="move_stalled",level="degraded"}', values: 1x20 }
      - { series: 'accordd_problems{instance="good",condition="move_stalled",level="degraded"}', values: 0x19 1 }
      - { series: 'accordd_cluster_fenced_nodes{instance="bad"}', values: 1x20 }
      - { series: 'accordd_cluster_fenced_nodes{instance="good"}', values: 0x20 }
      - { series: 'accordd_link_connected{instance="bad",peer="2"}', values: 0x20 }
      - { series: 'accordd_link_connected{instance="good",peer="2"}', values: 1x20 }
      - { series: 'accordd_oldest_blocked_seconds{instance="bad"}', values: 11x20 }
      - { series: 'accordd_oldest_blocked_seconds{instance="good"}', values: 0.2x20 }
      - { series: 'accordd_journal_live_bytes{instance="bad"}', values: 90x20 }
      - { series: 'accordd_journal_live_bytes{instance="good"}', values: 40x20 }
      - { series: 'accordd_journal_max_bytes{instance="bad"}', values: 100x20 }
      - { series: 'accordd_journal_max_bytes{instance="good"}', values: 100x20 }
      - { series: 'accordd_transactions_total{instance="bad",outcome="applied",path="fast"}', values: 0+1000x20 }
      - { series: 'accordd_transactions_total{instance="good",outcome="applied",path="fast"}', values: 0+1000x20 }
      - { series: 'accordd_transactions_total{instance="bad",outcome="unknown",path="unknown"}', values: 0+50x20 }
      - { series: 'accordd_transactions_total{instance="good",outcome="unknown",path="unknown"}', values: 0+1x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="bad",le="0.262143"}', values: 0+10x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="good",le="0.262143"}', values: 0+100x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="bad",le="4.194303"}', values: 0+100x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="good",le="4.194303"}', values: 0+100x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="bad",le="+Inf"}', values: 0+100x20 }
      - { series: 'accordd_latency_seconds_bucket{instance="good",le="+Inf"}', values: 0+100x20 }
      - { series: 'accordd_clock_skew_total{instance="bad"}', values: 0+1x20 }
      - { series: 'accordd_clock_skew_total{instance="good"}', values: 7x20 }
      - { series: 'accordd_caught_lying{instance="bad",node="4"}', values: 3x20 }
      - { series: 'accordd_tls_certificate_expiry_seconds{instance="bad"}', values: 86400x20 }
      - { series: 'accordd_tls_certificate_expiry_seconds{instance="good"}', values: 8640000x20 }
      - { series: 'accordd_problems{instance="bad",condition="backup_silent",level="degraded"}', values: 1x20 }
      - { series: 'accordd_backup_restorable_age_seconds{instance="bad"}', values: 600+60x20 }
      - { series: 'accordd_problems{instance="good",condition="backup_silent",level="degraded"}', values: 0x19 1 }
      - { series: 'accordd_backup_restorable_age_seconds{instance="good"}', values: 12x20 }
      - { series: 'accordd_problems{instance="bad",condition="full_backup_overdue",level="degraded"}', values: 1x20 }
      - { series: 'accordd_backup_full_age_seconds{instance="bad"}', values: 200000x20 }
      - { series: 'accordd_problems{instance="good",condition="full_backup_overdue",level="degraded"}', values: 0x19 1 }
      - { series: 'accordd_backup_full_age_seconds{instance="good"}', values: 80000x20 }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="AccorddNodeDown",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddNodeNotReady",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddDegraded",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddGarbageCollectionStalled",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddMoveStalled",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddNodeFenced",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddLinkDown",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddTransactionBlocked",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddJournalNearlyFull",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddTransactionsFailing",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddHighLatency",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddClockSkew",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddCaughtLying",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddCertificateExpiring",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddBackupBehind",instance="bad"}', value: 1 }
          - { labels: '{alertname="AccorddFullBackupOverdue",instance="bad"}', value: 1 }
