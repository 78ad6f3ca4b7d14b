groups:
  - name: gamay
    rules:
      - alert: GamayNoLeader
        expr: max by (job) (gamay_controller_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller leads; queries work, but nothing can change. Start a majority of the controllers."
      - alert: GamayNoController
        expr: absent(gamay_controller_leader)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus reaches no controller. Check the controllers and the scrape token."
      - alert: GamayNodeDown
        expr: max by (job, role, zone) (gamay_nodes{state="down"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.role }} in zone {{ $labels.zone }} is down outside maintenance. See `gamay cluster status`."
      - alert: GamayNodeProblem
        expr: gamay_node_problem{cause!="no_quorum"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the problem {{ $labels.cause }}. See `gamay cluster status`."
      - alert: GamayInvariantViolated
        # Not increase(): most violations happen at a start, before the first scrape.
        expr: gamay_invariant_violations_total > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found the invariant {{ $labels.invariant }} violated. See its log."
      - alert: GamayPortBlocked
        expr: gamay_blocked_peer_ports > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a port of a running node. See `gamay cluster status`."
      - alert: GamaySegmentsUnavailable
        expr: max by (job, table) (gamay_table_unavailable_segments) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Queries on {{ $labels.table }} return partial results. See `gamay cluster status`."
      - alert: GamayUnderReplicated
        expr: max by (job, table) (gamay_table_under_replicated_segments) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Segments of {{ $labels.table }} lack replicas. Start or add servers."
      - alert: GamayPoorZoneSpread
        expr: max by (job, table) (gamay_table_poorly_spread_segments) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Segments are in too few zones. Run `gamay rebalance {{ $labels.table }}`."
      - alert: GamayDiskFilling
        expr: gamay_server_disk_used_ratio > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is over 85% full. Add servers and rebalance, or shorten retention."
      - alert: GamayQueriesFailing
        expr: sum by (job) (rate(gamay_query_duration_seconds_count{outcome=~"error|timeout|rejected"}[5m])) / sum by (job) (rate(gamay_query_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of queries fail, time out or are rejected."
      - alert: GamayRebalanceStuck
        expr: max by (job, table, job_id) (gamay_rebalance_stuck) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The rebalance of {{ $labels.table }} makes no progress. `gamay jobs show {{ $labels.job_id }}` names the cause."
      - alert: GamayJobNeedsAttention
        expr: max by (job, kind, status) (gamay_jobs{status=~"failed|halted"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} job has {{ $labels.status }}. See `gamay jobs list`."
      - alert: GamayRetentionHeld
        expr: max by (job) (gamay_retention_held_tables) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Retention waits for approval after a clock jump. See `gamay status`."
      - alert: GamayArchiveFailing
        expr: max by (job) (gamay_catalog_archive_failing) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Catalog changes do not reach the deep store. See `gamay catalog show`."
      - alert: GamayFrozen
        expr: max by (job) (gamay_catalog_frozen) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Deletion and jobs wait after a recovery. Check the data, then run `gamay catalog resume`."
      - alert: GamayIngestionStalled
        expr: max by (job, table) (gamay_realtime_partition_stalled) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A partition of {{ $labels.table }} cannot consume or commit. See `gamay status`."
      - alert: GamayMessagesRejected
        expr: max by (job, table) (gamay_realtime_rejected_ratio) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Over 5% of the messages of a partition of {{ $labels.table }} become no rows. See `system.dead_letters`."
      - alert: GamayIngestionDelayed
        expr: max by (job, table) (min by (job, table, partition) (gamay_realtime_ingestion_delay_seconds)) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Table {{ $labels.table }} is over 5 minutes behind its stream."
