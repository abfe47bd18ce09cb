# Alerts on a haop cluster, for Prometheus: rule_files. They use only the metrics of haop's guard, scraped by a job "haop":
#
#   scrape_configs:
#     - job_name: haop
#       scrape_interval: 5s
#       static_configs: [{targets: ["127.0.0.1:9788"]}]   # guard.metrics in haop.toml
#
# Print this file: haop metrics --rules. The description of each alert says what to do.

groups:
  - name: haop
    rules:
      - alert: HaopNoPrimary
        expr: haop_primaries == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No node accepts writes
          description: >-
            haop events shows why no standby was promoted. If nodes are only stopped, run haop up. If the primary is
            lost or hangs, run haop failover.
      - alert: HaopTwoPrimaries
        expr: haop_primaries > 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes accept writes"
          description: >-
            Stop the application's writes first; haop status shows which node is ahead. Look at the data that only the
            other node has, then discard it with haop rejoin NODE.
      - alert: HaopGuardAbsent
        expr: up{job="haop"} == 0 or absent(up{job="haop"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No metrics: the guard does not answer, or over several hosts the watcher"
          description: >-
            Run haop up. On one machine there is no automatic failover until then, and .haop/guard/log has the reason.
            Over several hosts Patroni still fails over.
      - alert: HaopGuardPaused
        expr: haop_guard_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The guard has been paused for an hour
          description: >-
            There is no automatic failover during a pause. When the maintenance is finished, run haop guard resume.
      - alert: HaopFailoverHappened
        expr: time() - haop_last_failover_timestamp_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: A standby has replaced the primary; see haop events
          description: >-
            Run haop events for the cause, and haop status to see whether the old primary streams again.
      - alert: HaopStandbyNotStreaming
        expr: haop_standby_streaming == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not receive what the primary writes"
          description: >-
            A failover now would lose what this standby lacks. Find the reason with haop logs --level warning, then run
            haop up. If that does not help, run haop rebuild NODE.
      - alert: HaopReplicationLag
        expr: haop_replication_lag_bytes > 64 * 1024 * 1024
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is {{ $value | humanize1024 }}B behind the primary"
          description: >-
            Look for a long query on the standby (pg_stat_activity), a slow disk, or paused replay, which haop status
            reports.
      - alert: HaopSyncDegraded
        expr: haop_synchronous_standbys == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No standby confirms the commits
          description: >-
            Commits are blocked, or exist on the primary only. Bring a standby back with haop up, or with
            haop rebuild NODE.
      - alert: HaopSlotInactive
        expr: haop_slot_active == 0 and on (node) haop_node_primary == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The replication slot {{ $labels.slot }} is inactive, and its WAL fills the disk"
          description: >-
            Bring the slot's node back with haop up. If the node is not needed, remove it from haop.toml and run
            haop up --prune.
      - alert: HaopSlotRetention
        expr: haop_slot_retained_bytes > 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The replication slot {{ $labels.slot }} keeps {{ $value | humanize1024 }}B of WAL on {{ $labels.node }}"
          description: >-
            The slot's standby is stopped or far behind; haop status shows which. Bring it back with haop up, or remove
            it from haop.toml and run haop up --prune.
      - alert: HaopDiskSoonFull
        expr: predict_linear(haop_disk_free_bytes[6h], 24 * 3600) < 0 and haop_disk_free_bytes / haop_disk_size_bytes < 0.3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.node }} will be full within a day"
          description: >-
            Free disk space, or enlarge the disk. An inactive slot or a failing archive_command retains WAL; haop doctor
            finds both.
      - alert: HaopDiskFull
        expr: haop_disk_free_bytes / haop_disk_size_bytes < 0.1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.node }} are free"
          description: >-
            A full disk stops PostgreSQL. Free space now, but never delete files in pg_wal. An inactive slot or a
            failing archive_command retains WAL; haop doctor finds both.
      - alert: HaopArchiveFailing
        expr: haop_archive_command_failing == 1 and on (node) haop_node_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "archive_command fails on {{ $labels.node }}, and WAL fills its disk"
          description: >-
            Read the command's output with haop logs --level warning, correct archive_command in haop.toml, then run
            haop up.
      - alert: HaopCertificateExpiry
        expr: haop_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.server }} ends in {{ $value | humanizeDuration }}"
          description: >-
            Renew it with haop up.
      - alert: HaopCertificateEnds
        expr: haop_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.server }} ends in {{ $value | humanizeDuration }}: clients will refuse it"
          description: >-
            Renew it with haop up. If it has expired already, run haop down, then haop up.
      - alert: HaopEndpointDown
        expr: haop_finding{code="endpoint-refused"} == 1 or haop_finding{code="addon-down", node="endpoint"} == 1
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: The application cannot write through the endpoint
          description: >-
            HAProxy is stopped or paused, or cannot log in to the nodes. Run haop status, which prints what to do.
      - alert: HaopEndpointRestarted
        expr: haop_finding{code="endpoint-restarted"} == 1
        labels: {severity: warning}
        annotations:
          summary: The endpoint died, and was started again
          description: >-
            Its clients were disconnected once. Find the reason, such as a lack of memory, with haop events and haop logs
            --node endpoint.
      - alert: HaopWritesToStandby
        expr: haop_finding{code="writes-to-standby"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: An application keeps writing to a standby
          description: >-
            Its writes fail. Give it the address that haop dsn prints, or that of the endpoint.
      - alert: HaopPoolerRefused
        expr: haop_finding{code="pooler-refused"} == 1 or haop_finding{code="addon-down", node="pooler"} == 1
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: The application cannot write through the pooler
          description: >-
            PgBouncer is stopped or paused, refuses the password, or leads to a standby. Read haop logs --node pooler,
            then run haop up.
      - alert: HaopConnections
        expr: haop_connections / haop_connections_limit > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the connections of {{ $labels.node }} are in use"
          description: >-
            Find the application with too many connections in pg_stat_activity. Or raise max_connections in haop.toml,
            then run haop up.
      - alert: HaopConnectionsFull
        expr: haop_connections / haop_connections_limit > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} will refuse new connections soon"
          description: >-
            Close connections of the application that has too many (pg_stat_activity). To end all sessions at once, run
            haop restart NODE.
      - alert: HaopLongTransaction
        expr: haop_oldest_transaction_seconds > 900 and on (node) haop_node_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }}: vacuum cannot remove old rows"
          description: >-
            Find it with SELECT pid, state, xact_start FROM pg_stat_activity ORDER BY xact_start, and end it with
            pg_terminate_backend(pid).
      - alert: HaopTransactionIdAge
        expr: haop_transaction_id_age > 500e6 and on (node) haop_node_primary == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Vacuum does not keep up: {{ $value | humanize }} transactions; at 2 billion, writes end"
          description: >-
            End what holds vacuum back (a long transaction, an inactive slot, a row of pg_prepared_xacts). Then run
            VACUUM FREEZE in the database with the highest age(datfrozenxid).
      - alert: HaopDeadlocks
        expr: increase(haop_deadlocks_total[1h]) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} deadlocks within an hour on {{ $labels.node }}"
          description: >-
            Find the statements with haop logs --level error. Let all transactions lock rows in the same order.
      - alert: HaopCheckpointsForced
        expr: |
          sum by (node) (rate(haop_checkpoints_total{cause="requested"}[15m]))
            / sum by (node) (rate(haop_checkpoints_total[15m])) > 0.5
          and on (node) haop_node_primary == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most checkpoints of {{ $labels.node }} come early: raise max_wal_size"
          description: >-
            Raise max_wal_size under [postgres.parameters] in haop.toml, then run haop up.
      - alert: HaopBackupTooOld
        expr: time() - haop_last_backup_timestamp_seconds > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old"
          description: >-
            Find the reason with haop logs --node backup, correct it, then run haop backup.
      - alert: HaopArchiveBehind
        expr: time() - haop_archive_timestamp_seconds > 300
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No WAL has arrived in the archive for {{ $value | humanizeDuration }}"
          description: >-
            The newest writes have no backup. Find the reason, such as a full disk, with haop logs --node backup.
      - alert: HaopFinding
        expr: haop_finding{severity="error", code!~"no-primary|two-primaries|guard-absent|not-streaming|lagging|sync-unsatisfied|slot-inactive|backup-behind|endpoint-refused|pooler-refused"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "haop status: {{ $labels.code }} {{ $labels.node }}"
          description: >-
            Run haop status, which prints the problem and the command that fixes it.
      - alert: HaopAlertTest
        expr: haop_alert_test == 1
        labels: {severity: info}
        annotations:
          summary: A test of the alerts; nothing is wrong
          description: >-
            Nothing needs to be done. An operator ran haop drill alert.
      - alert: HaopDrillOverdue
        expr: haop_finding{code="drill-overdue"} == 1
        labels: {severity: info}
        annotations:
          summary: The last drill is longer ago than haop.toml wants
          description: >-
            Run haop drill suite, at a time when a short outage does no harm.
