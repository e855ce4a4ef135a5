# Prometheus alert rules. Each description says what to check; docs/guides/ has the procedures.
# alerts.test.yaml tests that each alert fires and resolves: promtool test rules deploy/alerts.test.yaml
# To monitor several clusters, give the scrape targets of each a different `raft_cluster` label.
groups:
  - name: horolog
    rules:
      - alert: HorologDown
        expr: up{job="horolog"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down"
          description: "If a majority of the nodes is down, no task is accepted or delivered. The last lines of the node's log say what to do."
      - alert: HorologNoLeader
        expr: horolog_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader and rejects writes"
          description: "If all nodes report this, a majority is down or unreachable. If only one does, it is partitioned or its peers reject it. Its `/readyz` gives the reason."
      - alert: HorologNodeSilent
        expr: max by (raft_cluster) (horolog_nodes_silent) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A cluster member has been unreachable for 5 minutes"
          description: "`horolog cluster status` shows which. Restart or replace it: losing one more node may cost the quorum."
      - alert: HorologRestarts
        expr: increase(horolog_starts_total[1h]) > 3
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is restarting repeatedly"
          description: "The last log line before each exit, `this node cannot go on`, gives the cause and the remedy."
      - alert: HorologClockSkew
        expr: abs(horolog_clock_skew_seconds) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is skewed relative to its peers"
          description: "Above 500 ms of skew the node stops leading and delivering. Check its time service (NTP)."
      - alert: HorologOpenFiles
        expr: process_open_fds{job="horolog"} > 0.8 * process_max_fds{job="horolog"}
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is using over 80% of its file descriptor limit"
          description: "Raise the limit (`LimitNOFILE` in the systemd unit, `ulimit -n`), or find the client that opens so many connections."
      - alert: HorologLate
        expr: histogram_quantile(0.99, sum by (raft_cluster, le) (rate(horolog_lateness_seconds_bucket[5m]))) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Deliveries start more than 1 s late (p99)"
          description: "`horolog task explain` on a late task shows what it waited for: a delivery slot for its target, the log, or the shard owner."
      - alert: HorologCallsFail
        expr: sum by (raft_cluster) (rate(horolog_attempts_total{result=~"failed_status|timeout|connect|denied|broken"}[10m])) > 0.1 * sum by (raft_cluster) (rate(horolog_attempts_total{result=~"done|accepted|failed_status|timeout|connect|denied|broken"}[10m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 10% of deliveries are failing"
          description: "`horolog task list --stage retrying` lists the affected tasks."
      - alert: HorologDeadLetters
        expr: delta(max by (raft_cluster) (horolog_tasks{stage="dead"})[1h:1m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Tasks have been dead-lettered"
          description: "`horolog task list --stage dead` lists them; `horolog task run APP ID` retries one."
      - alert: HorologSlowLog
        expr: histogram_quantile(0.99, sum by (raft_cluster, le, instance) (rate(horolog_commit_seconds_bucket[5m]))) > 0.25
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Log commits are slow on {{ $labels.instance }}"
          description: "The disk or the network is slow. Commits that take longer than 250 ms make tasks late."
      - alert: HorologNoCheckpoint
        expr: horolog_checkpoint_age_seconds > 3600 and delta(horolog_apply_index[1h]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not written a checkpoint for an hour"
          description: "The store cannot be written, so the Raft log keeps growing. The node logs the reason."
      - alert: HorologDiverges
        expr: max by (raft_cluster) (horolog_apply_index) - on (raft_cluster) group_right () horolog_apply_index > 100000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is far behind in applying the log"
          description: "The node is slow, partitioned, or receiving a snapshot."
      - alert: HorologWatchdog
        expr: increase(horolog_lifecycle_tasks_total{duty="watchdog"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The watchdog redispatched lost attempts"
          description: "This is a bug; please report it. The node's log and each task's events identify the attempts."
      - alert: HorologDamage
        # The process that finds corruption exits before it is scraped. After the restart, the gauge stays at 1
        # until a scrub pass finds none.
        expr: horolog_damaged > 0
        labels: { severity: critical }
        annotations:
          summary: "The scrub found corruption on {{ $labels.instance }}"
          description: "Follow `Corrupt files` in docs/guides/recovery.md."
      - alert: HorologNoScrub
        expr: horolog_scrub_age_seconds > 3 * 86400
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for three days"
          description: "Raise `scrub.bytes_per_second`."
      - alert: HorologBreakerOpen
        expr: sum by (raft_cluster, instance) (horolog_targets{breaker!="closed"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A circuit breaker on {{ $labels.instance }} has been open for 10 minutes"
          description: "Deliveries to a receiver keep failing, so its tasks are waiting. `GET /v1/targets` on that node shows which receiver. See `When work is blocked` in docs/guides/operating.md."
      - alert: HorologPlannerBehind
        # The lowest value is that of the node with the most recent state.
        expr: min by (raft_cluster) (horolog_schedules_behind_seconds) > 10
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Schedule occurrences are not being planned"
          description: "There is no leader, or its planner is stuck. Check `horolog cluster status`, then the leader's log. Each schedule handles missed occurrences according to its catch-up policy."
      - alert: HorologCalendarRunsOut
        expr: min by (raft_cluster, calendar) (horolog_calendar_end_seconds) - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "Calendar {{ $labels.calendar }} runs out of dates within 30 days, or has run out"
          description: "Its schedules will run on holidays that it does not list. Import the next year's dates, or set `valid_until` if there are none. See docs/guides/calendars.md."
      - alert: HorologOccurrencesMissed
        expr: delta(max by (raft_cluster) (horolog_schedule_occurrences{outcome="missed"})[15m:1m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A schedule occurrence could not create its task"
          description: "A task with the run's id already existed. `horolog schedule fires` shows the occurrence."
      - alert: HorologPaused
        expr: max by (raft_cluster) (horolog_paused_apps) > 0
        for: 24h
        labels: { severity: info }
        annotations:
          summary: "An application has been paused for a day"
          description: "`horolog app list` shows who paused it and why. Its tasks accumulate until it is resumed."
      - alert: HorologBridgeFails
        expr: max by (raft_cluster) (horolog_bridges{state="failing"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A bridge has been failing for 5 minutes"
          description: "`horolog bridge list` shows the bridge and its error. Pending messages are not lost."
      - alert: HorologDiskLow
        expr: horolog_disk_low > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "Submits are rejected (503 no-room) when no quorum has free space. See `When work is blocked` in docs/guides/operating.md."
      - alert: HorologCertificateEnds
        expr: horolog_peer_certificate_end_seconds - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The peer certificate of {{ $labels.instance }} expires within a week"
          description: "Replace its files; the node reloads them. Once it has expired, peers reject new connections."
      - alert: HorologBackupOverdue
        expr: horolog_backup_overdue > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not completed a backup for two backup intervals"
          description: "Search the node's log for `no backup was made` to find the cause."
      - alert: HorologLogOutputBlocked
        expr: horolog_stderr_blocked_seconds > 2
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "The log output of {{ $labels.instance }} is blocked"
          description: "Nothing reads the node's standard error: check the log collector. The node keeps working, and drops lines once its buffer is full."
      - alert: HorologLogLinesDropped
        expr: increase(horolog_stderr_lines_dropped_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped log lines"
          description: "Its standard error is blocked, closed or too slow. Check the log collector and `telemetry.filter`."
      - alert: HorologApiCertificateEnds
        expr: horolog_api_certificate_end_seconds - time() < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The API certificate of {{ $labels.instance }} expires within a week"
          description: "Replace its files; the node reloads them. Once it has expired, clients cannot connect."
      - alert: HorologReloadFailed
        expr: horolog_credential_reload_failed > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reload {{ $labels.setting }}"
          description: "The node keeps the previous value, but may be unable to restart. Search its log for `reload failed`."
      - alert: HorologCredentialsDiffer
        expr: horolog_peers_rejecting_credentials > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Peers reject the credentials that {{ $labels.instance }} reloaded"
          description: "The cluster works only while its connections stay open. Give all nodes a common cluster secret and CA. The node's log names the peers."
      - alert: HorologNotReady
        # Most of the delay is measured on readiness, because `for` restarts when the reason changes.
        expr: horolog_unready > 0 unless ignoring (reason) max_over_time(horolog_ready[30s]) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready: {{ $labels.reason }}"
          description: "Its `/readyz` and `horolog cluster status` give the details."
      - alert: HorologDeliveriesStopped
        # An unready node may have stale state, so it counts only if no node is ready.
        expr: horolog_oldest_runnable_task_age_seconds > 10 unless (horolog_ready == 0 and on (raft_cluster) horolog_ready == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A task that could run has waited over 10 s, according to {{ $labels.instance }}"
          description: "`horolog cluster status` shows nodes that make no progress, and `horolog task explain` what a task waits for."
      - alert: HorologNodeImpaired
        # The reason and the reporting leader can change, and the node can look healthy in between.
        expr: max by (raft_cluster, node) (max_over_time(horolog_node_impaired[1m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} gets no shards"
          description: "It makes no progress or cannot be reached, so the other nodes deliver its tasks. `horolog cluster status` says why."
      - alert: HorologDeliveriesRerouted
        # `for` exceeds the window, because a receiver that restarts can refuse one node and accept the next.
        expr: increase(horolog_deliveries_rerouted_total[10m]) > 0
        for: 12m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot send deliveries that other nodes can"
          description: "Compare its routes, DNS, firewall and `callbacks.allow` with those of the other nodes."
