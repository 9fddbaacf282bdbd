# Each alert fires for the job `ringraft`, and stays quiet for the job `calm`.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="calm"}', values: '1x60' }
      - { series: 'up{job="ringraft"}', values: '1x30 stale' }
    promql_expr_test:
      - expr: count(ALERTS{alertname="RingraftNoNodes"})
        eval_time: 30m
        exp_samples: []
      - expr: count(ALERTS{alertname="RingraftNoNodes", alertstate="firing"})
        eval_time: 35m
        exp_samples: [{ labels: '{}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'up{job="calm"}', values: '1x60' }
      - { series: 'up{job="ringraft"}', values: '0x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftNodeDown", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_groups_leaderless{job="calm"}', values: '0x58 2 0' }
      - { series: 'ringraft_groups_leaderless{job="ringraft"}', values: '2x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftGroupsWithoutLeader", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_nodes_spare{job="calm"}', values: '0x60' }
      - { series: 'ringraft_nodes_spare{job="ringraft"}', values: '0x60' }
      - { series: 'ringraft_nodes_missing{job="calm"}', values: '0x60' }
      - { series: 'ringraft_nodes_missing{job="ringraft"}', values: '1x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftNoSpareNode", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_sick_node{job="calm"}', values: '0x58 2 2' }
      - { series: 'ringraft_sick_node{job="ringraft"}', values: '2x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftSickNode", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_copies_missing{job="calm"}', values: '0x50 1x9' }
      - { series: 'ringraft_copies_missing{job="ringraft"}', values: '1x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftTooFewCopies", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_leader_changes_total{job="calm"}', values: '0x50 40x9' }
      - { series: 'ringraft_leader_changes_total{job="ringraft"}', values: '0+3x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftLeadersChangeOften", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_groups_behind{job="calm"}', values: '0x60' }
      - { series: 'ringraft_groups_behind{job="ringraft"}', values: '0x60' }
      - { series: 'ringraft_lag_entries{job="calm"}', values: '500x60' }
      - { series: 'ringraft_lag_entries{job="ringraft"}', values: '200000x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftNodeLags", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_groups_stopped{job="calm"}', values: '0x60' }
      - { series: 'ringraft_groups_stopped{job="ringraft"}', values: '1x60' }
      - { series: 'ringraft_groups_faulted{job="calm"}', values: '0x60' }
      - { series: 'ringraft_groups_faulted{job="ringraft"}', values: '0x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftReplicaStopped", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_unavailable_replies_total{job="calm"}', values: '7x60' }
      - { series: 'ringraft_unavailable_replies_total{job="ringraft"}', values: '0+60x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftClientsGetErrors", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_disk_free_bytes{job="calm"}', values: '9000000-10x60' }
      - { series: 'ringraft_disk_free_bytes{job="ringraft"}', values: '9000000-100000x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftDiskFillsUp", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_log_full{job="calm"}', values: '0x60' }
      - { series: 'ringraft_log_full{job="ringraft"}', values: '1x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftDiskFull", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_log_damages_total{job="calm"}', values: '0x60' }
      - { series: 'ringraft_log_damages_total{job="ringraft"}', values: '1x60' }
      - { series: 'ringraft_log_damaged_reads_total{job="calm"}', values: '0x60' }
      - { series: 'ringraft_log_damaged_reads_total{job="ringraft"}', values: '0x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftDiskDamaged", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_last_backup_timestamp_seconds{job="calm"}', values: '0x60' }
      - { series: 'ringraft_last_backup_timestamp_seconds{job="ringraft"}', values: '-100000x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftBackupIsOld", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_certificate_end_timestamp_seconds{job="calm"}', values: '0x60' }
      - { series: 'ringraft_certificate_end_timestamp_seconds{job="ringraft"}', values: '86400x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftCertificateEnds", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_build_info{job="calm", instance="a", version="0.3.0"}', values: '1x60' }
      - { series: 'ringraft_build_info{job="calm", instance="b", version="0.3.0"}', values: '1x60' }
      - { series: 'ringraft_build_info{job="ringraft", instance="a", version="0.3.0"}', values: '1x60' }
      - { series: 'ringraft_build_info{job="ringraft", instance="b", version="0.4.0"}', values: '1x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftVersionsDiffer", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
  - interval: 1m
    input_series:
      - { series: 'ringraft_writes_slowed_us_total{job="calm"}', values: '0+1000000x60' }
      - { series: 'ringraft_writes_slowed_us_total{job="ringraft"}', values: '0+30000000x60' }
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RingraftWritesAreSlowed", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{ labels: '{job="ringraft"}', value: 1 }]
