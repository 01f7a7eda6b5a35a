# Prometheus alerting rules for Dovetail. See monitoring.md.
# `critical` needs someone now. `warning` can wait for working hours.
groups:
  - name: dovetail
    rules:
      # Change `job` if your scrape configuration uses another name.
      - alert: DovetailDown
        expr: up{job=~".*dovetail.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check the process, its log and the network.

      # Clients get errors, or data are at risk.
      - alert: DovetailFailing
        expr: dovetail_condition{name=~"clients-refused|writes-refused|script-blocks|not-linearizable|slots-undecided|replica-stopped|tiered-replica-stopped|tiered-failed|tiered-read-errors|log-failed|index-waits-for-memory"} == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.name }}"
          description: The status page, the log and INFO conditions give the reason and the remedy.

      # All other conditions. One command of 10 ms raises slow-commands for a minute, so that one is left out.
      - alert: DovetailDegraded
        expr: dovetail_condition{name!~"clients-refused|writes-refused|script-blocks|not-linearizable|slots-undecided|replica-stopped|tiered-replica-stopped|tiered-failed|tiered-read-errors|log-failed|index-waits-for-memory", name!~"slow-commands|replica-behind"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.name }}"
          description: The status page, the log and INFO conditions give the reason and the remedy.

      - alert: DovetailDiskFilling
        expr: dovetail_disk_free_bytes / dovetail_disk_size_bytes < 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.directive }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: A snapshot or an AOF rewrite needs room for another copy of the data.

      - alert: DovetailDiskNearlyFull
        expr: dovetail_disk_free_bytes / dovetail_disk_size_bytes < 0.05
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.directive }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: Free up space. The server refuses writes that it cannot store.

      - alert: DovetailMemoryNearlyFull
        expr: redis_memory_used_rss_bytes / dovetail_memory_limit_bytes > 0.9
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory of its container or machine"
          description: Lower maxmemory or raise the limit, before the kernel kills the server.

      # The replica answers, but lacks what its primary had a minute ago.
      - alert: DovetailReplicaBehind
        expr: redis_connected_slave_offset_bytes{slave_state="online"} < ignoring (slave_ip, slave_port, slave_state) group_left () (redis_master_repl_offset offset 1m)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.slave_ip }}:{{ $labels.slave_port }} is more than a minute behind {{ $labels.instance }}"
          description: Check the replica and the network. A failover would lose these writes.

      # A full resync raises this condition too, and may take a while.
      - alert: DovetailReplicaNotInSync
        expr: dovetail_condition{name="replica-behind"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A replica of {{ $labels.instance }} is silent, or does not finish its resync"
          description: INFO conditions names the replica.

      - alert: DovetailHistoryTooOld
        expr: time() - dovetail_history_newest_timestamp_seconds > 300 and dovetail_history_enabled == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The history of {{ $labels.instance }} lacks the last minutes"
          description: Recent writes cannot be restored. Check the log and the disk.

      # For daily backups. The age is -1 on a server that has never made one.
      - alert: DovetailBackupTooOld
        expr: dovetail_hotbackup_last_age_seconds > 26 * 3600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The last hot backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          description: Check the job that makes the backups.
