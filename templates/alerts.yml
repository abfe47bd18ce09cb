# Alerts on a haop cluster, for Prometheus: rule_files. They use only the metrics of haop's guard, scraped by a job "haop":
#
#   scrape_configs:
#     - job_name: haop
#       scrape_interval: 5s
#       static_configs: [{targets: ["127.0.0.1:9788"]}]   # guard.metrics in haop.toml
#
# Print this file: haop metrics --rules. Each alert links to what to do.

groups:
  - name: haop
    rules:
      - alert: HaopNoPrimary
        expr: haop_primaries == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No node accepts writes
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#no-primary
      - alert: HaopTwoPrimaries
        expr: haop_primaries > 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes accept writes"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#two-primaries
      - alert: HaopGuardAbsent
        expr: up{job="haop"} == 0 or absent(up{job="haop"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No metrics: the guard does not answer, or over several hosts the watcher"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#guard-absent
      - alert: HaopGuardPaused
        expr: haop_guard_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The guard has been paused for an hour
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#guard-paused
      - alert: HaopFailoverHappened
        expr: time() - haop_last_failover_timestamp_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: A standby has replaced the primary; see haop events
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#failover-happened
      - alert: HaopStandbyNotStreaming
        expr: haop_standby_streaming == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not receive what the primary writes"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#not-streaming
      - alert: HaopReplicationLag
        expr: haop_replication_lag_bytes > 64 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is {{ $value | humanize1024 }}B behind the primary"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#lagging
      - alert: HaopSyncDegraded
        expr: haop_synchronous_standbys == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No standby confirms the commits
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#sync-unsatisfied
      - alert: HaopSlotInactive
        expr: haop_slot_active == 0 and on (node) haop_node_primary == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Nobody reads the replication slot {{ $labels.slot }}, and its WAL fills the disk"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#slot-inactive
      - alert: HaopSlotRetention
        expr: haop_slot_retained_bytes > 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replication slot {{ $labels.slot }} keeps {{ $value | humanize1024 }}B of WAL on {{ $labels.node }}"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#slot-inactive
      - alert: HaopDiskSoonFull
        expr: predict_linear(haop_disk_free_bytes[6h], 24 * 3600) < 0 and haop_disk_free_bytes / haop_disk_size_bytes < 0.3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node }} will be full within a day"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#disk-short
      - alert: HaopDiskFull
        expr: haop_disk_free_bytes / haop_disk_size_bytes < 0.1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.node }} are free"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#disk-short
      - alert: HaopArchiveFailing
        expr: haop_archive_command_failing == 1 and on (node) haop_node_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "archive_command fails on {{ $labels.node }}, and WAL fills its disk"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#archiving
      - alert: HaopCertificateExpiry
        expr: haop_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.server }} ends in {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#certificate-ends
      - alert: HaopCertificateEnds
        expr: haop_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.server }} ends in {{ $value | humanizeDuration }}: clients will refuse it"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#certificate-ends
      - alert: HaopPoolerRefused
        expr: haop_finding{code="pooler-refused"} == 1 or haop_finding{code="addon-down", node="pooler"} == 1
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: The application cannot write through the pooler
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#pooler-refused
      - alert: HaopConnections
        expr: haop_connections / haop_connections_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the connections of {{ $labels.node }} are in use"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#connections-full
      - alert: HaopConnectionsFull
        expr: haop_connections / haop_connections_limit > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} will refuse new connections soon"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#connections-full
      - alert: HaopLongTransaction
        expr: haop_oldest_transaction_seconds > 900 and on (node) haop_node_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}: vacuum cannot remove old rows"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#long-transaction
      - alert: HaopTransactionIdAge
        expr: haop_transaction_id_age > 500e6 and on (node) haop_node_primary == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Vacuum does not keep up: {{ $value | humanize }} transactions; at 2 billion, writes end"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#transaction-id-age
      - alert: HaopDeadlocks
        expr: increase(haop_deadlocks_total[1h]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} deadlocks within an hour on {{ $labels.node }}"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#deadlocks
      - alert: HaopCheckpointsForced
        expr: |
          sum by (node) (rate(haop_checkpoints_total{cause="requested"}[15m]))
            / sum by (node) (rate(haop_checkpoints_total[15m])) > 0.5
          and on (node) haop_node_primary == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most checkpoints of {{ $labels.node }} come early: raise max_wal_size"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#forced-checkpoints
      - alert: HaopBackupTooOld
        expr: time() - haop_last_backup_timestamp_seconds > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#backup-failed
      - alert: HaopArchiveBehind
        expr: time() - haop_archive_timestamp_seconds > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No WAL has arrived in the archive for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#backup-behind
      - alert: HaopFinding
        expr: haop_finding{severity="error", code!~"no-primary|two-primaries|guard-absent|not-streaming|lagging|sync-unsatisfied|slot-inactive|backup-behind|pooler-refused"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "haop status: {{ $labels.code }} {{ $labels.node }}"
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md
      - alert: HaopAlertTest
        expr: haop_alert_test == 1
        labels: {severity: info}
        annotations:
          summary: A test of the alerts; nothing is wrong
          runbook_url: https://github.com/haop/haop/blob/main/docs/monitoring.md
      - alert: HaopDrillOverdue
        expr: haop_finding{code="drill-overdue"} == 1
        labels: {severity: info}
        annotations:
          summary: The last drill is longer ago than haop.toml wants
          runbook_url: https://github.com/haop/haop/blob/main/docs/troubleshooting.md#drill-overdue
