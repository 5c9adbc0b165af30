# `promtool test rules alerts.test.yml` checks when the main alerts fire, and that healthy series stay silent.
rule_files: [alerts.yml]
evaluation_interval: 15s

tests:
  - name: a node is down for more than a minute, and another node only restarts
    interval: 15s
    input_series:
      - { series: 'up{job="quorate", instance="a"}', values: 1 0x10 }
      - { series: 'up{job="quorate", instance="b"}', values: 1 0 0 1x8 }
      - { series: 'up{job="other", instance="c"}', values: 0x11 }
    alert_rule_test:
      - { alertname: QuorateNodeDown, eval_time: 30s }
      - alertname: QuorateNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: quorate, instance: a }
            exp_annotations: { summary: a does not answer }

  - name: an issuer is unreachable for more than an hour, and another only for some minutes
    interval: 1m
    input_series:
      - { series: 'quorate_access_issuer_keys_age_seconds{instance="a", issuer="corp"}', values: 3500+60x3 }
      - { series: 'quorate_access_issuer_keys_age_seconds{instance="a", issuer="k8s"}', values: 900+60x3 }
    alert_rule_test:
      - alertname: QuorateIssuerKeysOld
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, issuer: corp }
            exp_annotations: { summary: "a node cannot fetch the keys of issuer corp, so withdrawn keys may still work" }

  - name: a reload keeps failing, and another only waits for its key
    interval: 1m
    input_series:
      - { series: 'quorate_credential_reload_failing{instance="a", file="tokens"}', values: 0 1 1 1 }
      - { series: 'quorate_credential_reload_failing{instance="a", file="node.pem"}', values: 0 0 0 1 }
    alert_rule_test:
      - alertname: QuorateReloadFails
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, file: tokens }
            exp_annotations: { summary: "a cannot reload tokens, so it keeps an old certificate, or admits none of the file's secrets" }

  - name: an election is silent, and a lost majority is not
    interval: 15s
    input_series:
      - { series: 'quorate_raft_has_leader{instance="a", keyspace="orders"}', values: 1 0 1 0 0 }
      - { series: 'quorate_paxos_majority{instance="a", keyspace="flags"}', values: 1 1 1 0 0 }
    alert_rule_test:
      - { alertname: QuorateNoLeader, eval_time: 15s }
      - alertname: QuorateNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, keyspace: orders }
            exp_annotations: { summary: a reaches no leader or majority for keyspace orders }
          - exp_labels: { severity: critical, instance: a, keyspace: flags }
            exp_annotations: { summary: a reaches no leader or majority for keyspace flags }

  - name: findings that several nodes report fire once
    interval: 1m
    input_series:
      - { series: 'quorate_replica_differs{instance="a", keyspace="orders", group="1", replica="2"}', values: 0 1 }
      - { series: 'quorate_replica_differs{instance="b", keyspace="orders", group="1", replica="2"}', values: 0 1 }
      - { series: 'quorate_lost_writes{instance="a"}', values: 0 3 }
      - { series: 'quorate_lost_writes{instance="b"}', values: 0 3 }
    alert_rule_test:
      - { alertname: QuorateReplicaDiffers, eval_time: 30s }
      - { alertname: QuorateLostWrites, eval_time: 30s }
      - alertname: QuorateReplicaDiffers
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, keyspace: orders, group: "1", replica: "2" }
            exp_annotations: { summary: the state of keyspace orders on node 2 differs from the other replicas }
      - alertname: QuorateLostWrites
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: 3 acknowledged writes did not survive a failover }

  - name: a warning precedes a full disk
    interval: 1m
    input_series:
      - { series: 'quorate_disk_free_bytes{instance="a"}', values: 4096x5 1536x6 512 }
      - { series: 'quorate_disk_required_bytes{instance="a"}', values: 1024x13 }
      - { series: 'quorate_disk_has_space{instance="a"}', values: 1x12 0 }
    alert_rule_test:
      - { alertname: QuorateDiskShort, eval_time: 10m }
      - { alertname: QuorateDiskFull, eval_time: 12m }
      - alertname: QuorateDiskShort
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a will soon refuse puts: 1.5kiB of disk space are free" }
      - alertname: QuorateDiskFull
        eval_time: 13m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: a has too little disk space for puts }

  - name: refused writes fire, but conflicts and refused reads do not
    interval: 1m
    input_series:
      - { series: 'quorate_http_requests_total{instance="a", method="PUT", status="503"}', values: 0+120x12 }
      - { series: 'quorate_http_requests_total{instance="b", method="PUT", status="412"}', values: 0+120x12 }
      - { series: 'quorate_http_requests_total{instance="b", method="GET", status="503"}', values: 0+120x12 }
    alert_rule_test:
      - alertname: QuorateRefusesWrites
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, status: "503" }
            exp_annotations: { summary: a answers 2 changes a second with status 503 }

  - name: a degraded node fills its provisional log with pending and held writes
    interval: 1m
    input_series:
      - { series: 'quorate_degraded_groups{instance="a"}', values: 0 2 2 }
      - { series: 'quorate_provisional_pending{instance="a", keyspace="orders"}', values: 0 4000 7000 }
      - { series: 'quorate_provisional_held{instance="a", keyspace="orders"}', values: 2000x2 }
    alert_rule_test:
      - { alertname: QuorateDegraded, eval_time: 30s }
      - { alertname: QuorateProvisionalLogFills, eval_time: 1m }
      - alertname: QuorateDegraded
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: a serves 2 shards without a majority }
      - alertname: QuorateProvisionalLogFills
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, keyspace: orders }
            exp_annotations: { summary: a will soon refuse provisional writes to keyspace orders }

  - name: a silent node stalls a change sooner than a node that copies
    interval: 1m
    input_series:
      - { series: 'quorate_node_change_waits{instance="a", peer="4", reason="unreachable"}', values: 1x61 }
      - { series: 'quorate_node_change_waits{instance="a", peer="5", reason="copy"}', values: 1x61 }
      - { series: 'quorate_node_change_waits{instance="a", peer="5", reason="unreachable"}', values: 0x61 }
    alert_rule_test:
      - { alertname: QuorateNodeChangeStalled, eval_time: 4m }
      - { alertname: QuorateNodeChangeSlow, eval_time: 59m }
      - alertname: QuorateNodeChangeStalled
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, peer: "4", reason: unreachable }
            exp_annotations: { summary: "a change of the nodes waits for node 4: unreachable" }
      - alertname: QuorateNodeChangeSlow
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, peer: "5", reason: copy }
            exp_annotations: { summary: "a change of the nodes waits for node 5: copy" }

  - name: a limit shortens the life of idempotency keys
    interval: 1m
    input_series:
      - { series: 'quorate_idempotency_ttl_seconds{instance="a", keyspace="orders"}', values: 3600x2 }
      - { series: 'quorate_idempotency_window_seconds{instance="a", keyspace="orders"}', values: 3600 3600 55 }
    alert_rule_test:
      - { alertname: QuorateIdempotencyWindowShort, eval_time: 1m }
      - alertname: QuorateIdempotencyWindowShort
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: orders }
            exp_annotations: { summary: keyspace orders may apply a retry again after 55 s }

  - name: only the clock of a connected peer counts
    interval: 1m
    input_series:
      - { series: 'quorate_peer_clock_ahead_milliseconds{instance="a", peer="1"}', values: -3000x2 }
      - { series: 'quorate_peer_connected{instance="a", peer="1"}', values: 1x2 }
      - { series: 'quorate_peer_clock_ahead_milliseconds{instance="a", peer="2"}', values: 3000x2 }
      - { series: 'quorate_peer_connected{instance="a", peer="2"}', values: 0x2 }
    alert_rule_test:
      - alertname: QuorateClocksDisagree
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, peer: "1" }
            exp_annotations: { summary: the wall clocks of a and node 1 differ by 3000 ms }

  - name: the placer has obstacles, and a hold is forgotten
    interval: 1m
    input_series:
      - { series: 'quorate_placer_obstacles{instance="a", cause="no_quorum"}', values: 0 1x16 }
      - { series: 'quorate_shards_stopped{instance="a", keyspace="orders"}', values: 0 1x16 }
      - { series: 'quorate_placer_obstacles{instance="a", cause="full_target"}', values: 1x17 }
      - { series: 'quorate_placer_obstacles{instance="a", cause="held"}', values: 1x17 }
      - { series: 'quorate_placer_held{instance="a"}', values: 1x241 }
    alert_rule_test:
      - { alertname: QuorateShardsStopped, eval_time: 1m }
      - { alertname: QuoratePlacerBlocked, eval_time: 14m }
      - { alertname: QuoratePlacerHeld, eval_time: 239m }
      - alertname: QuorateShardsStopped
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: shards are stopped; quorate status names them and the cause }
      - alertname: QuoratePlacerBlocked
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, cause: full_target }
            exp_annotations: { summary: "the placer cannot reach its goal: full_target" }
      - alertname: QuoratePlacerHeld
        eval_time: 241m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "the placer is held, and repairs no shard" }

  - name: the view of a node that is cut off stops no shard
    interval: 1m
    input_series:
      - { series: 'quorate_shards_stopped{instance="a", keyspace="orders"}', values: 24x6 }
      - { series: 'quorate_shards_stopped{instance="b", keyspace="orders"}', values: 0x3 4x2 }
    alert_rule_test:
      - { alertname: QuorateShardsStopped, eval_time: 3m }
      - alertname: QuorateShardsStopped
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: shards are stopped; quorate status names them and the cause }

  - name: a replica lags only once it has joined, which must not take for ever
    interval: 1m
    input_series:
      - { series: 'quorate_raft_replica_lag_milliseconds{keyspace="orders", replica="4"}', values: 60000x9 }
      - { series: 'quorate_raft_replica_joining{keyspace="orders", replica="4"}', values: 1x5 0x3 }
      - { series: 'quorate_raft_replica_joining{keyspace="orders", replica="5"}', values: 1x121 }
    alert_rule_test:
      - alertname: QuorateMoveSlow
        eval_time: 121m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: orders, replica: "5" }
            exp_annotations: { summary: node 5 has been copying a shard of orders for two hours }
      - { alertname: QuorateReplicaLags, eval_time: 5m }
      - alertname: QuorateReplicaLags
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: orders, replica: "4" }
            exp_annotations: { summary: node 4 is 60000 ms behind in keyspace orders }

  - name: neither a past outage nor a held lock refuses writes
    interval: 1m
    input_series:
      - { series: 'quorate_raft_has_leader{instance="a"}', values: 0x3 1x16 }
      - { series: 'quorate_http_requests_total{method="PUT", status="503"}', values: 0+120x4 480x15 }
      - series: 'quorate_http_requests_total{status="504", route="/v1/keyspaces/{keyspace}/locks/{*name}"}'
        values: 0+120x20
    alert_rule_test:
      - { alertname: QuorateRefusesWrites, eval_time: 7m }
      - { alertname: QuorateRefusesWrites, eval_time: 20m }

  - name: a link between continents is not slow, and damage has time for its repair
    interval: 1m
    input_series:
      - { series: 'quorate_peer_round_trip_milliseconds{instance="a", peer="1"}', values: 250x2 }
      - { series: 'quorate_peer_round_trip_milliseconds{instance="a", peer="2"}', values: 1800x2 }
      - { series: 'quorate_damaged_files{instance="a"}', values: 1x31 }
    alert_rule_test:
      - alertname: QuorateSlowLink
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, peer: "2" }
            exp_annotations: { summary: a round trip from a to node 2 takes 1800 ms }
      - { alertname: QuorateDamageStays, eval_time: 29m }
      - alertname: QuorateDamageStays
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: a file on a stays damaged; quorate status names it }

  - name: transactions may wait for an election, but not for minutes
    interval: 1m
    input_series:
      - { series: 'quorate_transaction_oldest_milliseconds{keyspace="busy"}', values: 3000x4 }
      - { series: 'quorate_transaction_oldest_milliseconds{keyspace="orders"}', values: 0+60000x4 }
    alert_rule_test:
      - { alertname: QuorateTransactionsWait, eval_time: 2m }
      - alertname: QuorateTransactionsWait
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: orders }
            exp_annotations: { summary: transactions in orders hold keys and wait for a shard; quorate status names it }

  - name: the best informed node states the standby side's lag, and a standby node without a leader is no outage
    interval: 1m
    input_series:
      - { series: 'quorate_standby_lag_seconds{instance="a"}', values: 1.5x3 90x3 }
      - { series: 'quorate_standby_lag_seconds{instance="d"}', values: 600x7 }
      - { series: 'quorate_standby_member{instance="d"}', values: 1x7 }
      - { series: 'quorate_raft_has_leader{instance="d", keyspace="meta"}', values: 0x7 }
    alert_rule_test:
      - { alertname: QuorateStandbyLags, eval_time: 3m }
      - { alertname: QuorateNoLeader, eval_time: 3m }
      - alertname: QuorateStandbyCutOff
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, instance: d }
            exp_annotations: { summary: standby node d reaches no leader }
      - alertname: QuorateStandbyLags
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: a promotion of the standby side would lose the writes of 1m 30s }

  - name: standby nodes have time for their first copy, and a cluster without them has no alert
    interval: 1m
    input_series:
      - { series: 'quorate_standby_lag_seconds{instance="a"}', values: 0x39 -1x40 }
      - { series: 'quorate_standby_partial_keyspaces{instance="a"}', values: 0x39 2x40 }
    alert_rule_test:
      - { alertname: QuorateStandbyIncomplete, eval_time: 69m }
      - { alertname: QuorateStandbyPartial, eval_time: 69m }
      - { alertname: QuorateStandbyLags, eval_time: 71m }
      - alertname: QuorateStandbyIncomplete
        eval_time: 71m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "the standby side has no complete copy, so a promotion could lose any write" }
      - alertname: QuorateStandbyPartial
        eval_time: 71m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: a promotion could keep a part of a transaction; quorate status names the keyspaces

  - name: two lasting leaders of a group are a split, but a deposed leader and the leaders of two groups are none
    interval: 30s
    input_series:
      - { series: 'quorate_raft_role{job="quorate", instance="a", group="1", role="leader"}', values: 1 1 0x7 1x5 }
      - { series: 'quorate_raft_role{job="quorate", instance="a", group="1", role="follower"}', values: 0 0 1x7 0x5 }
      - { series: 'quorate_raft_role{job="quorate", instance="a", group="128", role="leader"}', values: 1x15 }
      - { series: 'quorate_raft_role{job="quorate", instance="d", group="1", role="leader"}', values: 0 1x14 }
      - { series: 'quorate_raft_role{job="other", instance="x", group="1", role="leader"}', values: 1x15 }
      - { series: 'quorate_split{job="quorate", instance="d"}', values: 0x15 }
    alert_rule_test:
      - { alertname: QuorateSplit, eval_time: 1m }
      - { alertname: QuorateSplit, eval_time: 4m }
      - alertname: QuorateSplit
        eval_time: 7m
        exp_alerts: &split
          - exp_labels: { severity: critical, job: quorate }
            exp_annotations: { summary: the cluster is split into two sides that accept writes; stop one side now }

  - name: a survivor reports a split, although the old side is not scraped
    interval: 1m
    input_series:
      - { series: 'quorate_split{job="quorate", instance="d"}', values: 0 1x3 }
      - { series: 'quorate_split{job="quorate", instance="e"}', values: 0x4 }
    alert_rule_test:
      - { alertname: QuorateSplit, eval_time: 3m, exp_alerts: *split }

  - name: a job may wait during a burst, or for its backoff, but not long for a worker
    interval: 1m
    input_series:
      - series: 'quorate_job_wait_milliseconds{instance="a", keyspace="shop", consumer_group="g", stream="mail"}'
        values: 0+60000x12
      - series: 'quorate_job_wait_milliseconds{instance="a", keyspace="shop", consumer_group="g", stream="burst"}'
        values: 0+60000x7 0x4
      - series: 'quorate_job_wait_milliseconds{instance="a", keyspace="shop", consumer_group="g", stream="snoozed"}'
        values: 0x12
      - series: 'quorate_job_oldest_age_milliseconds{instance="a", keyspace="shop", consumer_group="g", stream="snoozed"}'
        values: 86400000x12
    alert_rule_test:
      - { alertname: QuorateJobsWait, eval_time: 10m }
      - alertname: QuorateJobsWait
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: a job of mail in keyspace shop has waited 12m 0s for a worker of g

  - name: a queue that holds jobs back for an hour is reported, but no empty queue and no missing worker
    interval: 1m
    input_series:
      - series: 'quorate_queue_blocked{instance="a", keyspace="shop", consumer_group="g", stream="mail", reason="pause"}'
        values: 1x62
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="mail", state="waiting"}'
        values: 7x62
      - series: 'quorate_job_wait_milliseconds{instance="a", keyspace="shop", consumer_group="g", stream="mail"}'
        values: 0x62
      - series: 'quorate_queue_blocked{instance="a", keyspace="shop", consumer_group="g", stream="empty", reason="pause"}'
        values: 1x62
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="empty", state="waiting"}'
        values: 0x62
      - series: 'quorate_queue_blocked{instance="a", keyspace="shop", consumer_group="g", stream="unserved", reason="pause"}'
        values: 0x62
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="unserved", state="waiting"}'
        values: 7x62
    alert_rule_test:
      - { alertname: QuorateQueueBlocked, eval_time: 59m }
      - { alertname: QuorateJobsWait, eval_time: 61m }
      - alertname: QuorateQueueBlocked
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail, reason: pause }
            exp_annotations:
              summary: the pause of group g has held back jobs of mail in keyspace shop for an hour

  - name: open breakers are reported across an election, but no key at its limit
    interval: 1m
    input_series:
      - series: 'quorate_job_keys{instance="a", keyspace="shop", consumer_group="g", stream="mail", reason="breaker"}'
        values: 2x30 stale
      - series: 'quorate_job_keys{instance="b", keyspace="shop", consumer_group="g", stream="mail", reason="breaker"}'
        values: _x33 2x30
      - series: 'quorate_job_keys{instance="a", keyspace="shop", consumer_group="g", stream="mail", reason="rate"}'
        values: 40x62
      - series: 'quorate_job_keys{instance="a", keyspace="shop", consumer_group="g", stream="brief", reason="breaker"}'
        values: 1x30 stale
    alert_rule_test:
      - { alertname: QuorateJobKeysBlocked, eval_time: 59m }
      - alertname: QuorateJobKeysBlocked
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail, reason: breaker }
            exp_annotations:
              summary: 2 keys of mail in keyspace shop are blocked in group g, with the reason breaker

  # Evaluating all rules for a day would take most of a minute, so the test ends while the alert is pending.
  - name: the pause of a key is followed across an election, until it ends
    interval: 1m
    input_series:
      - series: 'quorate_job_keys{instance="a", keyspace="shop", consumer_group="g", stream="mail", reason="pause"}'
        values: 1x5 stale
      - series: 'quorate_job_keys{instance="b", keyspace="shop", consumer_group="g", stream="mail", reason="pause"}'
        values: _x8 1x10
      - series: 'quorate_job_keys{instance="a", keyspace="shop", consumer_group="g", stream="brief", reason="pause"}'
        values: 1x5 stale
    promql_expr_test:
      # The value is the second in which the alert began.
      - expr: max by (stream) (ALERTS_FOR_STATE{alertname="QuorateJobKeysPaused"})
        eval_time: 15m
        exp_samples:
          - { labels: '{stream="mail"}', value: 0 }

  - name: a queue that reads no further keys is reported until it does
    interval: 1m
    input_series:
      - series: 'quorate_job_labels_full{instance="a", keyspace="shop", consumer_group="g", stream="mail"}'
        values: 1x7 0x4
    alert_rule_test:
      - { alertname: QuorateJobLabelsFull, eval_time: 4m }
      - alertname: QuorateJobLabelsFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: group g reads no further keys of mail in keyspace shop, so new jobs wait behind the backlog
      - { alertname: QuorateJobLabelsFull, eval_time: 11m }

  - name: failed runs are reported, also the first of a series, and completed runs are not
    interval: 1m
    input_series:
      - series: 'quorate_runs_ended_total{instance="a", keyspace="shop", function="order", state="failed"}'
        values: 0x19 2x20
      - series: 'quorate_runs_ended_total{instance="b", keyspace="shop", function="mail", state="failed"}'
        values: _x20 1x20
      - series: 'quorate_runs_ended_total{instance="a", keyspace="shop", function="busy", state="completed"}'
        values: 0+90x40
    alert_rule_test:
      - { alertname: QuorateRunsFail, eval_time: 19m }
      - alertname: QuorateRunsFail
        eval_time: 21m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, function: order }
            exp_annotations:
              summary: runs of order in keyspace shop have just failed
          - exp_labels: { severity: warning, keyspace: shop, function: mail }
            exp_annotations:
              summary: runs of mail in keyspace shop have just failed
      - { alertname: QuorateRunsFail, eval_time: 37m }

  - name: overdue runs are reported across an election until they continue
    interval: 1m
    input_series:
      - series: 'quorate_runs_overdue{instance="a", keyspace="shop", function="order"}'
        values: 3x4 stale
      - series: 'quorate_runs_overdue{instance="b", keyspace="shop", function="order"}'
        values: _x5 3x7 0x4
    alert_rule_test:
      - { alertname: QuorateRunsStuck, eval_time: 9m }
      - alertname: QuorateRunsStuck
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, function: order }
            exp_annotations:
              summary: 3 runs of order in keyspace shop still wait after their time
      - { alertname: QuorateRunsStuck, eval_time: 16m }

  - name: dead letters are reported across an election until they are returned
    interval: 1m
    input_series:
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="mail", state="dead"}'
        values: 0 3 3 stale
      - series: 'quorate_jobs{instance="b", keyspace="shop", consumer_group="g", stream="mail", state="dead"}'
        values: _x4 3 0x4
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="busy", state="waiting"}'
        values: 900x9
    alert_rule_test:
      - { alertname: QuorateDeadLetters, eval_time: 0m }
      - alertname: QuorateDeadLetters
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: group g has 3 dead jobs of mail in keyspace shop
      - { alertname: QuorateDeadLetters, eval_time: 8m }

  - name: a job may be dying until the next request of a worker
    interval: 1m
    input_series:
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="mail", state="dying"}'
        values: 2x16
      - series: 'quorate_jobs{instance="a", keyspace="shop", consumer_group="g", stream="brief", state="dying"}'
        values: 1 0x14 1
    alert_rule_test:
      - { alertname: QuorateJobsStayDying, eval_time: 14m }
      - alertname: QuorateJobsStayDying
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: group g has not moved 2 failed jobs of mail in keyspace shop to the dead letters

  - name: a step that keeps failing is reported, but no burst of failures
    interval: 1m
    input_series:
      - series: 'quorate_background_failures_total{instance="a", step="dispatch"}'
        values: 0+5x20 100x10
      - series: 'quorate_background_failures_total{instance="a", step="trim"}'
        values: 0x5 300x25
    alert_rule_test:
      - { alertname: QuorateBackgroundStepFails, eval_time: 9m }
      - alertname: QuorateBackgroundStepFails
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, step: dispatch }
            exp_annotations:
              summary: the step dispatch keeps failing on a; its log has the cause
      - { alertname: QuorateBackgroundStepFails, eval_time: 27m }

  - name: groups that stay uncounted are reported, but no short gap
    interval: 1m
    input_series:
      - series: 'quorate_consumer_lag_incomplete{instance="a"}'
        values: 1x16
      - series: 'quorate_consumer_lag_incomplete{instance="b"}'
        values: 1x5 0x5 1x5
    alert_rule_test:
      - alertname: QuorateGroupsUncounted
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a cannot count the jobs or the lag of some groups, so their alerts may be silent

  - name: the first loss of a queue that had no series of its own is reported for an hour
    interval: 1m
    input_series:
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="(other)", stream="(other)"}'
        values: 0x140
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="g", stream="old"}'
        values: 9x140
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="g", stream="mail"}'
        values: _x70 4x70
    alert_rule_test:
      - { alertname: QuorateJobsRemoved, eval_time: 69m }
      - alertname: QuorateJobsRemoved
        eval_time: 71m
        exp_alerts:
          - exp_labels: { severity: critical, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: retention has removed 4 jobs of mail in keyspace shop before group g finished them
      - { alertname: QuorateJobsRemoved, eval_time: 132m }

  - name: a schedule that stays overdue is reported, but no short backlog
    interval: 1m
    input_series:
      - series: 'quorate_delayed_overdue_milliseconds{instance="a", keyspace="shop", shard="0"}'
        values: 0+60000x10
      - series: 'quorate_delayed_overdue_milliseconds{instance="a", keyspace="mail", shard="0"}'
        values: 0 0 90000 0x8
    alert_rule_test:
      - { alertname: QuorateDelayedOverdue, eval_time: 6m }
      - alertname: QuorateDelayedOverdue
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, keyspace: shop }
            exp_annotations:
              summary: a delayed record or a schedule of keyspace shop is overdue by 7m 0s

  - name: newly removed jobs are reported for an hour, but neither an old total under a new leader nor a new group
    interval: 1m
    input_series:
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="g", stream="mail"}'
        values: 5x4 stale
      - series: 'quorate_jobs_removed{instance="b", keyspace="shop", consumer_group="g", stream="mail"}'
        values: _x6 12x70
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="g", stream="old"}'
        values: 9x4 stale
      - series: 'quorate_jobs_removed{instance="b", keyspace="shop", consumer_group="g", stream="old"}'
        values: _x6 9x70
      - series: 'quorate_jobs_removed{instance="a", keyspace="shop", consumer_group="g", stream="recreated"}'
        values: 9x5 0x70
    alert_rule_test:
      - { alertname: QuorateJobsRemoved, eval_time: 5m }
      - alertname: QuorateJobsRemoved
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, keyspace: shop, consumer_group: g, stream: mail }
            exp_annotations:
              summary: retention has removed 7 jobs of mail in keyspace shop before group g finished them
      - { alertname: QuorateJobsRemoved, eval_time: 66m }
