# For `promtool test rules`. Each test lists all alerts that fire after 20 minutes.
rule_files:
  - ../../../docs/prometheus-alerts.yml

tests:
  - name: a healthy server with slow commands, a restart and a short resync
    interval: 1m
    input_series:
      - { series: 'up{job="dovetail"}', values: '1x19 0 1x9' }
      - { series: 'up{job="other"}', values: '0x30' }
      - { series: 'dovetail_condition{name="slow-commands"}', values: '1x30' }
      - { series: 'dovetail_condition{name="writes-refused"}', values: '0x30' }
      - { series: 'dovetail_condition{name="replica-behind"}', values: '0x10 1x19' }
      - { series: 'dovetail_disk_free_bytes', values: '20x30' }
      - { series: 'dovetail_disk_size_bytes', values: '100x30' }
      - { series: 'redis_memory_used_rss_bytes', values: '85x30' }
      - { series: 'dovetail_memory_limit_bytes', values: '100x30' }
      - { series: 'redis_master_repl_offset', values: '100+1000x30' }
      - { series: 'redis_connected_slave_offset_bytes{slave_ip="b", slave_port="1", slave_state="online"}', values: '0+1000x30' }
      - { series: 'dovetail_history_enabled', values: '1x30' }
      - { series: 'dovetail_history_newest_timestamp_seconds', values: '0+60x30' }
      - { series: 'dovetail_hotbackup_last_age_seconds', values: '86400+60x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: no history and no backups
    interval: 1m
    input_series:
      - { series: 'dovetail_history_enabled', values: '0x30' }
      - { series: 'dovetail_history_newest_timestamp_seconds', values: '0x30' }
      - { series: 'dovetail_hotbackup_last_age_seconds', values: '-1x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []

  - name: a dead server
    interval: 1m
    input_series:
      - { series: 'up{job="dovetail"}', values: '1x17 0x12' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailDown", severity="critical"}', value: 1 }

  - name: refused writes
    interval: 1m
    input_series:
      - { series: 'dovetail_condition{name="writes-refused"}', values: '1x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailFailing", severity="critical"}', value: 1 }

  - name: a slow disk
    interval: 1m
    input_series:
      - { series: 'dovetail_condition{name="disk-slow"}', values: '1x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailDegraded", severity="warning"}', value: 1 }

  - name: a disk at 90%
    interval: 1m
    input_series:
      - { series: 'dovetail_disk_free_bytes', values: '10x30' }
      - { series: 'dovetail_disk_size_bytes', values: '100x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailDiskFilling", severity="warning"}', value: 1 }

  - name: a disk at 98%
    interval: 1m
    input_series:
      - { series: 'dovetail_disk_free_bytes', values: '2x30' }
      - { series: 'dovetail_disk_size_bytes', values: '100x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailDiskFilling", severity="warning"}', value: 1 }
          - { labels: '{alertname="DovetailDiskNearlyFull", severity="critical"}', value: 1 }

  - name: a container at 95%
    interval: 1m
    input_series:
      - { series: 'redis_memory_used_rss_bytes', values: '95x30' }
      - { series: 'dovetail_memory_limit_bytes', values: '100x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailMemoryNearlyFull", severity="critical"}', value: 1 }

  - name: a replica at half speed
    interval: 1m
    input_series:
      - { series: 'redis_master_repl_offset', values: '0+1000x30' }
      - { series: 'redis_connected_slave_offset_bytes{slave_ip="b", slave_port="1", slave_state="online"}', values: '0+500x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailReplicaBehind", severity="warning"}', value: 1 }

  - name: an endless resync
    interval: 1m
    input_series:
      - { series: 'dovetail_condition{name="replica-behind"}', values: '1x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailReplicaNotInSync", severity="warning"}', value: 1 }

  - name: a history that has stopped
    interval: 1m
    input_series:
      - { series: 'dovetail_history_enabled', values: '1x30' }
      - { series: 'dovetail_history_newest_timestamp_seconds', values: '60x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailHistoryTooOld", severity="warning"}', value: 1 }

  - name: a missed backup
    interval: 1m
    input_series:
      - { series: 'dovetail_hotbackup_last_age_seconds', values: '100000+60x30' }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="DovetailBackupTooOld", severity="warning"}', value: 1 }
