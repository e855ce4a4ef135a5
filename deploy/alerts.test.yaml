# Tests that each alert in alerts.yaml fires and resolves. tests/contract/monitoring.rs checks that a real node
# exports the metrics and labels used here.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: HorologDown
    interval: 1m
    input_series:
      - { series: 'up{job="horolog",instance="n1"}', values: '1 0x9 1x20' }
    alert_rule_test:
      - eval_time: 5m
        alertname: HorologDown
        exp_alerts:
          - exp_labels: { job: horolog, instance: n1, severity: critical }
            exp_annotations:
              summary: 'n1 is down'
              description: 'If a majority of the nodes is down, no task is accepted or delivered. The last lines of the node''s log say what to do.'
      - { eval_time: 20m, alertname: HorologDown, exp_alerts: [] }
  - name: HorologNoLeader
    interval: 1m
    input_series:
      - { series: 'horolog_has_leader{instance="n1"}', values: '1 0x9 1x20' }
      - { series: 'horolog_has_leader{instance="n2"}', values: '1x30' }
    alert_rule_test:
      - eval_time: 5m
        alertname: HorologNoLeader
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'n1 has no leader and rejects writes'
              description: 'If all nodes report this, a majority is down or unreachable. If only one does, it is partitioned or its peers reject it. Its `/readyz` gives the reason.'
      - { eval_time: 20m, alertname: HorologNoLeader, exp_alerts: [] }
  - name: HorologNodeSilent
    interval: 1m
    input_series:
      - { series: 'horolog_nodes_silent{instance="n1"}', values: '0 1x14 0x20' }
      - { series: 'horolog_nodes_silent{instance="n2"}', values: '0x35' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologNodeSilent
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 'A cluster member has been unreachable for 5 minutes'
              description: '`horolog cluster status` shows which. Restart or replace it: losing one more node may cost the quorum.'
      - { eval_time: 25m, alertname: HorologNodeSilent, exp_alerts: [] }
  - name: HorologRestarts
    interval: 1m
    input_series:
      - { series: 'horolog_starts_total{instance="n1"}', values: '7 7 8 9 10 11 11x100' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologRestarts
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'n1 is restarting repeatedly'
              description: 'The last log line before each exit, `this node cannot go on`, gives the cause and the remedy.'
      - { eval_time: 90m, alertname: HorologRestarts, exp_alerts: [] }
  - name: HorologClockSkew
    interval: 1m
    input_series:
      - { series: 'horolog_clock_skew_seconds{instance="n1"}', values: '0 -0.4x14 0.01x20' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologClockSkew
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'The clock of n1 is skewed relative to its peers'
              description: 'Above 500 ms of skew the node stops leading and delivering. Check its time service (NTP).'
      - { eval_time: 25m, alertname: HorologClockSkew, exp_alerts: [] }
  - name: HorologOpenFiles
    interval: 1m
    input_series:
      - { series: 'process_open_fds{job="horolog",instance="n1"}', values: '100 900x14 200x20' }
      - { series: 'process_max_fds{job="horolog",instance="n1"}', values: '1024x35' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologOpenFiles
        exp_alerts:
          - exp_labels: { job: horolog, instance: n1, severity: warning }
            exp_annotations:
              summary: 'n1 is using over 80% of its file descriptor limit'
              description: 'Raise the limit (`LimitNOFILE` in the systemd unit, `ulimit -n`), or find the client that opens so many connections.'
      - { eval_time: 25m, alertname: HorologOpenFiles, exp_alerts: [] }
  - name: HorologLate
    interval: 1m
    input_series:
      - { series: 'horolog_lateness_seconds_bucket{le="1.0",instance="n1"}', values: '0+10x40' }
      - { series: 'horolog_lateness_seconds_bucket{le="10.0",instance="n1"}', values: '0+20x20 400+10x20' }
      - { series: 'horolog_lateness_seconds_bucket{le="+Inf",instance="n1"}', values: '0+20x20 400+10x20' }
    alert_rule_test:
      - eval_time: 15m
        alertname: HorologLate
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 'Deliveries start more than 1 s late (p99)'
              description: '`horolog task explain` on a late task shows what it waited for: a delivery slot for its target, the log, or the shard owner.'
      - { eval_time: 40m, alertname: HorologLate, exp_alerts: [] }
  - name: HorologCallsFail
    interval: 1m
    input_series:
      - { series: 'horolog_attempts_total{result="done",instance="n1"}', values: '0+100x60' }
      - { series: 'horolog_attempts_total{result="failed_status",instance="n1"}', values: '0+50x30 1500x30' }
      - { series: 'horolog_attempts_total{result="away",instance="n1"}', values: '0+100x60' }
    alert_rule_test:
      - eval_time: 25m
        alertname: HorologCallsFail
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 'More than 10% of deliveries are failing'
              description: '`horolog task list --stage retrying` lists the affected tasks.'
      - { eval_time: 60m, alertname: HorologCallsFail, exp_alerts: [] }
  - name: HorologDeadLetters
    interval: 1m
    input_series:
      - { series: 'horolog_tasks{stage="dead",instance="n1"}', values: '4x5 5x100' }
      - { series: 'horolog_tasks{stage="done",instance="n1"}', values: '0+50x105' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 'Tasks have been dead-lettered'
              description: '`horolog task list --stage dead` lists them; `horolog task run APP ID` retries one.'
      - { eval_time: 90m, alertname: HorologDeadLetters, exp_alerts: [] }
  - name: HorologSlowLog
    interval: 1m
    input_series:
      - { series: 'horolog_commit_seconds_bucket{le="0.25",instance="n1"}', values: '0+10x40' }
      - { series: 'horolog_commit_seconds_bucket{le="1.0",instance="n1"}', values: '0+20x20 400+10x20' }
      - { series: 'horolog_commit_seconds_bucket{le="+Inf",instance="n1"}', values: '0+20x20 400+10x20' }
    alert_rule_test:
      - eval_time: 15m
        alertname: HorologSlowLog
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'Log commits are slow on n1'
              description: 'The disk or the network is slow. Commits that take longer than 250 ms make tasks late.'
      - { eval_time: 40m, alertname: HorologSlowLog, exp_alerts: [] }
  - name: HorologNoCheckpoint
    interval: 1m
    input_series:
      - { series: 'horolog_checkpoint_age_seconds{instance="n1"}', values: '0+60x90 0+60x20' }
      - { series: 'horolog_apply_index{instance="n1"}', values: '0+5x120' }
    alert_rule_test:
      - eval_time: 80m
        alertname: HorologNoCheckpoint
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'n1 has not written a checkpoint for an hour'
              description: 'The store cannot be written, so the Raft log keeps growing. The node logs the reason.'
      - { eval_time: 100m, alertname: HorologNoCheckpoint, exp_alerts: [] }
  - name: HorologDiverges
    interval: 1m
    input_series:
      - { series: 'horolog_apply_index{instance="n1"}', values: '500000x40' }
      - { series: 'horolog_apply_index{instance="n2"}', values: '1000x15 500000x25' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologDiverges
        exp_alerts:
          - exp_labels: { instance: n2, severity: warning }
            exp_annotations:
              summary: 'n2 is far behind in applying the log'
              description: 'The node is slow, partitioned, or receiving a snapshot.'
      - { eval_time: 30m, alertname: HorologDiverges, exp_alerts: [] }
  - name: HorologWatchdog
    interval: 1m
    input_series:
      - { series: 'horolog_lifecycle_tasks_total{duty="watchdog",instance="n1"}', values: '0x5 3x100' }
      - { series: 'horolog_lifecycle_tasks_total{duty="retire",instance="n1"}', values: '0+7x105' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologWatchdog
        exp_alerts:
          - exp_labels: { duty: watchdog, instance: n1, severity: warning }
            exp_annotations:
              summary: 'The watchdog redispatched lost attempts'
              description: 'This is a bug; please report it. The node''s log and each task''s events identify the attempts.'
      - { eval_time: 90m, alertname: HorologWatchdog, exp_alerts: [] }
  - name: HorologDamage
    interval: 1m
    input_series:
      - { series: 'horolog_damaged{instance="n1"}', values: '0 1x9 0x20' }
    alert_rule_test:
      - eval_time: 5m
        alertname: HorologDamage
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'The scrub found corruption on n1'
              description: 'Follow `Corrupt files` in docs/guides/recovery.md.'
      - { eval_time: 20m, alertname: HorologDamage, exp_alerts: [] }
  - name: HorologNoScrub
    interval: 1h
    input_series:
      - { series: 'horolog_scrub_age_seconds{instance="n1"}', values: '248400+3600x5 0+3600x5' }
    alert_rule_test:
      - eval_time: 5h
        alertname: HorologNoScrub
        exp_alerts:
          - exp_labels: { instance: n1, severity: info }
            exp_annotations:
              summary: 'n1 has not completed a scrub for three days'
              description: 'Raise `scrub.bytes_per_second`.'
      - { eval_time: 7h, alertname: HorologNoScrub, exp_alerts: [] }
  - name: HorologBreakerOpen
    interval: 1m
    input_series:
      - { series: 'horolog_targets{breaker="open",instance="n1"}', values: '0 1x19 0x20' }
      - { series: 'horolog_targets{breaker="closed",instance="n1"}', values: '5x40' }
    alert_rule_test:
      - eval_time: 15m
        alertname: HorologBreakerOpen
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'A circuit breaker on n1 has been open for 10 minutes'
              description: 'Deliveries to a receiver keep failing, so its tasks are waiting. `GET /v1/targets` on that node shows which receiver. See `When work is blocked` in docs/guides/operating.md.'
      - { eval_time: 30m, alertname: HorologBreakerOpen, exp_alerts: [] }
  - name: HorologPlannerBehind
    interval: 1m
    input_series:
      - { series: 'horolog_schedules_behind_seconds{instance="n1"}', values: '0 60x9 0x20' }
    alert_rule_test:
      - eval_time: 5m
        alertname: HorologPlannerBehind
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: 'Schedule occurrences are not being planned'
              description: 'There is no leader, or its planner is stuck. Check `horolog cluster status`, then the leader''s log. Each schedule handles missed occurrences according to its catch-up policy.'
      - { eval_time: 20m, alertname: HorologPlannerBehind, exp_alerts: [] }
  - name: HorologOccurrencesMissed
    interval: 1m
    input_series:
      - { series: 'horolog_schedule_occurrences{outcome="missed",why="a task with its id existed",instance="n1"}', values: '2x5 3x50' }
    alert_rule_test:
      - eval_time: 10m
        alertname: HorologOccurrencesMissed
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 'A schedule occurrence could not create its task'
              description: 'A task with the run''s id already existed. `horolog schedule fires` shows the occurrence.'
      - { eval_time: 40m, alertname: HorologOccurrencesMissed, exp_alerts: [] }
  - name: HorologPaused
    interval: 1m
    input_series:
      - { series: 'horolog_paused_apps{instance="n1"}', values: '1x1470 0x60' }
    alert_rule_test:
      - eval_time: 1445m
        alertname: HorologPaused
        exp_alerts:
          - exp_labels: { severity: info }
            exp_annotations:
              summary: 'An application has been paused for a day'
              description: '`horolog app list` shows who paused it and why. Its tasks accumulate until it is resumed.'
      - { eval_time: 25h, alertname: HorologPaused, exp_alerts: [] }
  - name: HorologBridgeFails
    interval: 1m
    input_series:
      - { series: 'horolog_bridges{state="failing",instance="n1"}', values: '0 1x9 0x20' }
    alert_rule_test:
      - eval_time: 7m
        alertname: HorologBridgeFails
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 'A bridge has been failing for 5 minutes'
              description: '`horolog bridge list` shows the bridge and its error. Pending messages are not lost.'
      - { eval_time: 20m, alertname: HorologBridgeFails, exp_alerts: [] }
  - name: HorologDiskLow
    interval: 1m
    input_series:
      - { series: 'horolog_disk_low{instance="n1"}', values: '0 1x9 0x20' }
    alert_rule_test:
      - eval_time: 5m
        alertname: HorologDiskLow
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'The disk of n1 is nearly full'
              description: 'Submits are rejected (503 no-room) when no quorum has free space. See `When work is blocked` in docs/guides/operating.md.'
      - { eval_time: 20m, alertname: HorologDiskLow, exp_alerts: [] }
  - name: HorologCalendarRunsOut
    interval: 1h
    input_series:
      - { series: 'horolog_calendar_end_seconds{instance="n1",calendar="alert-test"}', values: '2592000x2 31536000x5' }
    alert_rule_test:
      - eval_time: 2h
        alertname: HorologCalendarRunsOut
        exp_alerts:
          - exp_labels: { calendar: alert-test, severity: warning }
            exp_annotations:
              summary: 'Calendar alert-test runs out of dates within 30 days, or has run out'
              description: 'Its schedules will run on holidays that it does not list. Import the next year''s dates, or set `valid_until` if there are none. See docs/guides/calendars.md.'
      - { eval_time: 4h, alertname: HorologCalendarRunsOut, exp_alerts: [] }
  - name: HorologCertificateEnds
    interval: 1h
    input_series:
      - { series: 'horolog_peer_certificate_end_seconds{instance="n1"}', values: '604800x2 31536000x5' }
    alert_rule_test:
      - eval_time: 2h
        alertname: HorologCertificateEnds
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'The peer certificate of n1 expires within a week'
              description: 'Replace its files; the node reloads them. Once it has expired, peers reject new connections.'
      - { eval_time: 4h, alertname: HorologCertificateEnds, exp_alerts: [] }
  - name: HorologBackupOverdue
    interval: 1m
    input_series:
      - { series: 'horolog_backup_overdue{instance="n1"}', values: '0 1x99 0x30' }
    alert_rule_test:
      - eval_time: 90m
        alertname: HorologBackupOverdue
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'n1 has not completed a backup for two backup intervals'
              description: 'Search the node''s log for `no backup was made` to find the cause.'
      - { eval_time: 2h, alertname: HorologBackupOverdue, exp_alerts: [] }
  - name: HorologLogOutputBlocked
    interval: 1m
    input_series:
      - { series: 'horolog_stderr_blocked_seconds{instance="n1"}', values: '0+60x9 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologLogOutputBlocked
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'The log output of n1 is blocked'
              description: 'Nothing reads the node''s standard error: check the log collector. The node keeps working, and drops lines once its buffer is full.'
      - { eval_time: 25m, alertname: HorologLogOutputBlocked, exp_alerts: [] }
  - name: HorologLogLinesDropped
    interval: 1m
    input_series:
      - { series: 'horolog_stderr_lines_dropped_total{instance="n1"}', values: '0 0 9x30' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologLogLinesDropped
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'n1 has dropped log lines'
              description: 'Its standard error is blocked, closed or too slow. Check the log collector and `telemetry.filter`.'
      - { eval_time: 25m, alertname: HorologLogLinesDropped, exp_alerts: [] }
  - name: HorologApiCertificateEnds
    interval: 1m
    input_series:
      - { series: 'horolog_api_certificate_end_seconds{instance="n1"}', values: '86400x9 8640000x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologApiCertificateEnds
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'The API certificate of n1 expires within a week'
              description: 'Replace its files; the node reloads them. Once it has expired, clients cannot connect.'
      - { eval_time: 25m, alertname: HorologApiCertificateEnds, exp_alerts: [] }
  - name: HorologReloadFailed
    interval: 1m
    input_series:
      - { series: 'horolog_credential_reload_failed{instance="n1",setting="callbacks.ca_file"}', values: '0 1x9 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologReloadFailed
        exp_alerts:
          - exp_labels: { instance: n1, setting: callbacks.ca_file, severity: warning }
            exp_annotations:
              summary: 'n1 cannot reload callbacks.ca_file'
              description: 'The node keeps the previous value, but may be unable to restart. Search its log for `reload failed`.'
      - { eval_time: 25m, alertname: HorologReloadFailed, exp_alerts: [] }
  - name: HorologCredentialsDiffer
    interval: 1m
    input_series:
      - { series: 'horolog_peers_rejecting_credentials{instance="n1"}', values: '0 2x9 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologCredentialsDiffer
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'Peers reject the credentials that n1 reloaded'
              description: 'The cluster works only while its connections stay open. Give all nodes a common cluster secret and CA. The node''s log names the peers.'
      - { eval_time: 25m, alertname: HorologCredentialsDiffer, exp_alerts: [] }
  - name: HorologNotReady
    interval: 1m
    input_series:
      - { series: 'horolog_ready{instance="n1"}', values: '1 0x9 1x20' }
      - { series: 'horolog_unready{instance="n1",reason="network"}', values: '0 1x9 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologNotReady
        exp_alerts:
          - exp_labels: { instance: n1, reason: network, severity: critical }
            exp_annotations:
              summary: 'n1 is not ready: network'
              description: 'Its `/readyz` and `horolog cluster status` give the details.'
      - { eval_time: 25m, alertname: HorologNotReady, exp_alerts: [] }
  - name: HorologDeliveriesStopped
    interval: 1m
    input_series:
      - { series: 'horolog_oldest_runnable_task_age_seconds{instance="n1"}', values: '0+60x9 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologDeliveriesStopped
        exp_alerts:
          - exp_labels: { instance: n1, severity: critical }
            exp_annotations:
              summary: 'A task that could run has waited over 10 s, according to n1'
              description: '`horolog cluster status` shows nodes that make no progress, and `horolog task explain` what a task waits for.'
      - { eval_time: 25m, alertname: HorologDeliveriesStopped, exp_alerts: [] }
  - name: HorologNodeImpaired
    interval: 1m
    input_series:
      - { series: 'horolog_node_impaired{instance="n1",node="2",reason="unreachable"}', values: '0 1 0 1 0 1 0 1 0x20' }
      - { series: 'horolog_node_impaired{instance="n3",node="2",reason="unreachable"}', values: '0 0 1 0 1 0 1 0 1 0x20' }
    alert_rule_test:
      - eval_time: 8m
        alertname: HorologNodeImpaired
        exp_alerts:
          - exp_labels: { node: "2", severity: warning }
            exp_annotations:
              summary: 'Node 2 gets no shards'
              description: 'It makes no progress or cannot be reached, so the other nodes deliver its tasks. `horolog cluster status` says why.'
      - { eval_time: 25m, alertname: HorologNodeImpaired, exp_alerts: [] }
  - name: HorologDeliveriesRerouted
    interval: 1m
    input_series:
      - { series: 'horolog_deliveries_rerouted_total{instance="n1"}', values: '0+9x9 81x30' }
    alert_rule_test:
      - eval_time: 15m
        alertname: HorologDeliveriesRerouted
        exp_alerts:
          - exp_labels: { instance: n1, severity: warning }
            exp_annotations:
              summary: 'n1 cannot send deliveries that other nodes can'
              description: 'Compare its routes, DNS, firewall and `callbacks.allow` with those of the other nodes.'
      - { eval_time: 25m, alertname: HorologDeliveriesRerouted, exp_alerts: [] }
  - name: a node that is cut off, or one rerouted request, raises no false alert
    interval: 1m
    input_series:
      - { series: 'horolog_ready{instance="n1"}', values: '0x30' }
      - { series: 'horolog_ready{instance="n2"}', values: '1x15 0x14' }
      - { series: 'horolog_oldest_runnable_task_age_seconds{instance="n1"}', values: '0+60x30' }
      - { series: 'horolog_schedules_behind_seconds{instance="n1"}', values: '0+60x30' }
      - { series: 'horolog_schedules_behind_seconds{instance="n2"}', values: '0x30' }
      - { series: 'horolog_deliveries_rerouted_total{instance="n2"}', values: '0 0 1x28' }
    promql_expr_test:
      - { eval_time: 15m, expr: 'count_over_time(ALERTS{alertstate="firing"}[15m])', exp_samples: [] }
      - eval_time: 20m
        expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples: [{ labels: '{alertname="HorologDeliveriesStopped"}', value: 1 }]
