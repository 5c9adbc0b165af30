# Quorate's alert rules for Prometheus. docs/operating/observe.md says what to do about each alert.
groups:
  - name: quorate
    rules:
      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"

      - alert: QuorateSplit
        # No node may reach the other side, so two leaders of one group count too. A deposed leader steps down in seconds.
        expr: |
          max by (job) (quorate_split) == 1
          or max by (job) (count by (job, group) (quorate_raft_role{role="leader"} == 1)) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the cluster is split into two sides that accept writes; stop one side now"

      - alert: QuorateStandbyCutOff
        expr: quorate_standby_member == 1 and on (instance) quorate_raft_has_leader == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "standby node {{ $labels.instance }} reaches no leader"

      - alert: QuorateNoLeader
        # No write waits for a standby node.
        expr: |
          (quorate_raft_has_leader == 0 or quorate_paxos_majority == 0)
          unless on (instance) ALERTS{alertname="QuorateStandbyCutOff"}
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches no leader or majority for keyspace {{ $labels.keyspace }}"

      - alert: QuorateReplicaDiffers
        expr: max by (keyspace, group, replica) (quorate_replica_differs) == 1
        labels: { severity: critical }
        annotations:
          summary: >-
            the state of keyspace {{ $labels.keyspace }} on node {{ $labels.replica }} differs from the other replicas

      - alert: QuorateDiskFull
        expr: quorate_disk_has_space == 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has too little disk space for puts"

      - alert: QuorateDiskShort
        expr: quorate_disk_free_bytes < 2 * quorate_disk_required_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will soon refuse puts: {{ $value | humanize1024 }}B of disk space are free"

      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: QuorateReloadFails
        # A certificate and its key may be replaced one after the other.
        expr: quorate_credential_reload_failing == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reload {{ $labels.file }}, so it keeps an old certificate, or admits none of the file's secrets"

      - alert: QuorateIssuerKeysOld
        expr: max by (issuer) (quorate_access_issuer_keys_age_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: "a node cannot fetch the keys of issuer {{ $labels.issuer }}, so withdrawn keys may still work"

      - alert: QuorateReplicaLags
        # A new replica lags until its copy is complete.
        expr: |
          max by (keyspace, group, replica) (
            quorate_raft_replica_lag_milliseconds unless quorate_raft_replica_joining == 1
          ) > 10000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.replica }} is {{ $value }} ms behind in keyspace {{ $labels.keyspace }}"

      - alert: QuorateMoveSlow
        expr: max by (keyspace, group, replica) (quorate_raft_replica_joining) == 1
        for: 2h
        labels: { severity: warning }
        annotations:
          summary: "node {{ $labels.replica }} has been copying a shard of {{ $labels.keyspace }} for two hours"

      - alert: QuorateRefusesWrites
        # A wait for a held lock also ends with 504. The rate outlasts an outage by five minutes.
        expr: |
          sum by (instance, status) (
            rate(quorate_http_requests_total{method!~"GET|HEAD", status=~"429|503|504|507"}[5m])
            unless quorate_http_requests_total{status="504", route=~".*/(locks|elections)/.*"}
          ) > 0
          unless on () (
            last_over_time(ALERTS{alertname=~"Quorate(NodeDown|NoLeader|DiskFull)", alertstate="firing"}[6m])
            unless on () ALERTS{alertname=~"Quorate(NodeDown|NoLeader|DiskFull)", alertstate="firing"}
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.instance }} answers {{ $value | humanize }} changes a second with status {{ $labels.status }}

      - alert: QuorateNodeChangeStalled
        expr: max by (peer, reason) (quorate_node_change_waits{reason=~"unreachable|recovery"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "a change of the nodes waits for node {{ $labels.peer }}: {{ $labels.reason }}"

      - alert: QuorateNodeChangeSlow
        expr: max by (peer, reason) (quorate_node_change_waits{reason!~"unreachable|recovery"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "a change of the nodes waits for node {{ $labels.peer }}: {{ $labels.reason }}"

      - alert: QuorateShardsStopped
        # A node that is cut off sees all shards as stopped.
        expr: sum(min by (keyspace) (quorate_shards_stopped)) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "shards are stopped; quorate status names them and the cause"

      - alert: QuoratePlacerBlocked
        expr: max by (cause) (quorate_placer_obstacles{cause!~"no_quorum|held"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the placer cannot reach its goal: {{ $labels.cause }}"

      - alert: QuoratePlacerHeld
        expr: max(quorate_placer_held) > 0
        for: 4h
        labels: { severity: warning }
        annotations:
          summary: "the placer is held, and repairs no shard"

      - alert: QuorateStandbyLags
        # A node that is cut off knows only an old time.
        expr: min(quorate_standby_lag_seconds > 0) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a promotion of the standby side would lose the writes of {{ $value | humanizeDuration }}"

      - alert: QuorateStandbyIncomplete
        # The lag is -1 during the first copy, and 0 without standby nodes.
        expr: max(quorate_standby_lag_seconds != 0) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "the standby side has no complete copy, so a promotion could lose any write"

      - alert: QuorateStandbyPartial
        expr: max(quorate_standby_partial_keyspaces) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "a promotion could keep a part of a transaction; quorate status names the keyspaces"

      - alert: QuorateLostWrites
        expr: max(quorate_lost_writes) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} acknowledged writes did not survive a failover"

      - alert: QuorateIdempotencyWindowShort
        expr: min by (keyspace) (quorate_idempotency_window_seconds < quorate_idempotency_ttl_seconds)
        labels: { severity: warning }
        annotations:
          summary: "keyspace {{ $labels.keyspace }} may apply a retry again after {{ $value }} s"

      - alert: QuorateDegraded
        expr: quorate_degraded_groups > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} serves {{ $value }} shards without a majority"

      - alert: QuorateProvisionalLogFills
        expr: >-
          quorate_provisional_pending + quorate_provisional_held > 8000 or quorate_provisional_pending_bytes > 12 * 2^20
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} will soon refuse provisional writes to keyspace {{ $labels.keyspace }}"

      - alert: QuorateReconciliationStalled
        expr: quorate_provisional_stalled_milliseconds > 60000
        labels: { severity: critical }
        annotations:
          summary: >-
            provisional writes to keyspace {{ $labels.keyspace }} stay pending on {{ $labels.instance }} despite a leader

      - alert: QuorateDifferences
        expr: max by (keyspace, group) (quorate_provisional_differences) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $value }} provisional writes to keyspace {{ $labels.keyspace }} wait for a decision or acknowledgement

      - alert: QuorateProvisionalDropped
        expr: increase(quorate_provisional_dropped_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "provisional writes on {{ $labels.instance }} were deleted with their keyspace"

      - alert: QuorateClocksDisagree
        expr: abs(quorate_peer_clock_ahead_milliseconds) > 1000 and on (instance, peer) quorate_peer_connected == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the wall clocks of {{ $labels.instance }} and node {{ $labels.peer }} differ by {{ $value }} ms"

      - alert: QuorateSlowLink
        expr: quorate_peer_round_trip_milliseconds > 500
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a round trip from {{ $labels.instance }} to node {{ $labels.peer }} takes {{ $value }} ms"

      - alert: QuorateDamageStays
        expr: quorate_damaged_files > 0
        for: 30m
        labels: { severity: critical }
        annotations:
          summary: "a file on {{ $labels.instance }} stays damaged; quorate status names it"

      - alert: QuorateScrubIsLate
        expr: quorate_scrub_pass_age_seconds > 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not checked all its files in 14 days"

      - alert: QuorateSlowLog
        expr: increase(quorate_slow_log_hand_overs[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} transferred its leadership because its disk is slow"

      - alert: QuorateTransactionsWait
        expr: max by (job, keyspace) (quorate_transaction_oldest_milliseconds) > 10000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "transactions in {{ $labels.keyspace }} hold keys and wait for a shard; quorate status names it"

      - alert: QuorateJobsWait
        # The oldest job's age is no sign of trouble, since a backoff or a snooze can last 30 days.
        expr: max by (keyspace, consumer_group, stream) (quorate_job_wait_milliseconds) / 1000 > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            a job of {{ $labels.stream }} in keyspace {{ $labels.keyspace }} has waited {{ $value | humanizeDuration }}
            for a worker of {{ $labels.consumer_group }}

      - alert: QuorateQueueBlocked
        # QuorateJobsWait is silent meanwhile. The ranges bridge an election, and the moments in which a limit has room.
        expr: |
          max by (keyspace, consumer_group, stream, reason) (max_over_time(quorate_queue_blocked[5m])) == 1
          and on (keyspace, consumer_group, stream) max_over_time(quorate_jobs{state="waiting"}[2m]) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            the {{ $labels.reason }} of group {{ $labels.consumer_group }} has held back jobs of {{ $labels.stream }} in
            keyspace {{ $labels.keyspace }} for an hour

      - alert: QuorateJobKeysBlocked
        # A key at its limit or in a snooze does what it was told. A pause and a dead job have their own alerts.
        expr: |
          max by (keyspace, consumer_group, stream, reason)
            (max_over_time(quorate_job_keys{reason=~"breaker|open_jobs"}[5m])) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $value }} keys of {{ $labels.stream }} in keyspace {{ $labels.keyspace }} are blocked in group
            {{ $labels.consumer_group }}, with the reason {{ $labels.reason }}

      - alert: QuorateJobKeysPaused
        # A pause never ends by itself, and QuorateJobsWait ignores its jobs. Only keys with waiting jobs are counted.
        expr: max by (keyspace, consumer_group, stream) (max_over_time(quorate_job_keys{reason="pause"}[5m])) > 0
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: >-
            paused keys have held back jobs of {{ $labels.stream }} in keyspace {{ $labels.keyspace }} from group
            {{ $labels.consumer_group }} for a day

      - alert: QuorateJobLabelsFull
        expr: max by (keyspace, consumer_group, stream) (max_over_time(quorate_job_labels_full[2m])) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            group {{ $labels.consumer_group }} reads no further keys of {{ $labels.stream }} in keyspace
            {{ $labels.keyspace }}, so new jobs wait behind the backlog

      - alert: QuorateDeadLetters
        # Only a leader has the series. The range keeps the alert firing during an election.
        expr: max by (keyspace, consumer_group, stream) (max_over_time(quorate_jobs{state="dead"}[2m])) > 0
        labels: { severity: warning }
        annotations:
          summary: >-
            group {{ $labels.consumer_group }} has {{ $value }} dead jobs of {{ $labels.stream }} in keyspace
            {{ $labels.keyspace }}

      - alert: QuorateRunsFail
        # A node's series can begin with its first failure, which `increase` would miss.
        expr: |
          sum by (keyspace, function) (
            increase(quorate_runs_ended_total{state="failed"}[15m]) > 0
            or (
              quorate_runs_ended_total{state="failed"} > 0
              unless last_over_time(quorate_runs_ended_total{state="failed"}[1h] offset 15m)
            )
          )
        labels: { severity: warning }
        annotations:
          summary: "runs of {{ $labels.function }} in keyspace {{ $labels.keyspace }} have just failed"

      - alert: QuorateRunsStuck
        # Only a leader has the series. The range bridges an election.
        expr: max by (keyspace, function) (max_over_time(quorate_runs_overdue[2m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $value }} runs of {{ $labels.function }} in keyspace {{ $labels.keyspace }} still wait after their time

      - alert: QuorateJobsStayDying
        expr: max by (keyspace, consumer_group, stream) (quorate_jobs{state="dying"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            group {{ $labels.consumer_group }} has not moved {{ $value }} failed jobs of {{ $labels.stream }} in
            keyspace {{ $labels.keyspace }} to the dead letters

      - alert: QuorateJobsRemoved
        # The total moves to another instance with the leader, so `increase` would miss a rise during an election.
        # Among many queues, a queue may get its own series only with its first loss.
        expr: |
          max by (keyspace, consumer_group, stream) (max_over_time(quorate_jobs_removed[2m]))
          - min by (keyspace, consumer_group, stream) (min_over_time(quorate_jobs_removed[1h])) > 0
          unless max by (keyspace, consumer_group, stream) (quorate_jobs_removed) == 0
          or (
            max by (keyspace, consumer_group, stream) (max_over_time(quorate_jobs_removed[2m])) > 0
            unless max by (keyspace, consumer_group, stream) (max_over_time(quorate_jobs_removed[1h] offset 1h))
            and on (keyspace) max_over_time(quorate_jobs_removed{stream="(other)"}[1h] offset 1h)
          )
        labels: { severity: critical }
        annotations:
          summary: >-
            retention has removed {{ $value }} jobs of {{ $labels.stream }} in keyspace {{ $labels.keyspace }} before
            group {{ $labels.consumer_group }} finished them

      - alert: QuorateGroupsUncounted
        expr: quorate_consumer_lag_incomplete == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot count the jobs or the lag of some groups, so their alerts may be silent"

      - alert: QuorateDelayedOverdue
        expr: max by (keyspace) (quorate_delayed_overdue_milliseconds) / 1000 > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            a delayed record or a schedule of keyspace {{ $labels.keyspace }} is overdue by
            {{ $value | humanizeDuration }}

      - alert: QuorateBackgroundStepFails
        # An election fails a few steps at once. Only a step with failures in three periods in a row keeps failing.
        expr: |
          increase(quorate_background_failures_total[5m]) > 0
          and increase(quorate_background_failures_total[5m] offset 5m) > 0
          and increase(quorate_background_failures_total[5m] offset 10m) > 0
        labels: { severity: warning }
        annotations:
          summary: "the step {{ $labels.step }} keeps failing on {{ $labels.instance }}; its log has the cause"

      - alert: QuorateBackupOld
        expr: time() - max by (job) (quorate_last_backup_timestamp_seconds) > 26 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "no complete backup of the cluster has ended in the last 26 hours"
