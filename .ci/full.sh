# The steps that the full tier adds to the gate.

# `each COMMAND WORD...` runs the command for each word, also after a failure, and fails if any of these runs failed.
each() {
    local word failed=()
    for word in "${@:2}"; do "$1" "$word" || failed+=("$word"); done
    [ "${#failed[@]}" -eq 0 ] || { echo "failed: ${failed[*]}" >&2 && return 1; }
}

# The folders of the simulator's scenarios that have required marks.
folders=(fast degrade streams jobs runs spread across redis threads topology placement standby)

# `simulate FILE_OR_FOLDER SEEDS ARGUMENT...` runs scenarios on the optimized simulator.
simulate() {
    local path=verify/sim/scenarios/$1 flag=--scenario
    [ ! -d "$path" ] || flag=--scenarios
    target/ci/release/sim "$flag" "$path" --seeds "$2" "${@:3}"
}

for folder in "${folders[@]}"; do
    step "sim_$folder" computes 40 "300 seeds of the folder $folder, which must reach its marks" simulator
    eval "step_sim_$folder() { simulate $folder 0..300 --require-marks verify/sim/marks/$folder.txt; }"
done

step sim_swarm computes 90 "1,000 seeds of the swarm, in which each pair of features overlaps or is excluded" simulator
step_sim_swarm() {
    simulate swarm/swarm.toml 0..1000 --pairs --require-pairs --require-marks verify/sim/marks/swarm.txt
}

step sim_regions computes 40 "300 seeds of the swarm with switches and a promotion" simulator
step_sim_regions() {
    simulate swarm/swarm_regions.toml 0..300
}

step sim_others computes 40 "equal traces of equal seeds, slow scenarios, two rare marks, and nine nodes" simulator
step_sim_others() {
    target/ci/release/sim --seeds 0..8 --meta
    simulate slow 0..10
    simulate fast/early_acks.toml 0..40 --require-marks verify/sim/marks/early_acks.txt
    simulate fast/short_log_files.toml 0..100 --require-marks verify/sim/marks/short_log_files.txt
    simulate growth/nine_nodes.toml 0..4
}

# `properties_with SEED` runs the tests of all files that use proptest.
properties_with() {
    local names
    mapfile -t names < <(git grep -l -i proptest -- '*.rs' | xargs grep -h -A 2 '#\[test\]' | grep -oP '\bfn \K\w+')
    echo "PROPTEST_RNG_SEED=$1"
    PROPTEST_RNG_SEED=$1 workspace test --tests --no-fail-fast --quiet -- "${names[@]}"
}

step properties computes 90 "every property with ten new seeds, and so with ten times its cases" workspace new-seed
step_properties() {
    # `PROPTEST_CASES` would give all properties one number of cases, whatever a case costs.
    each properties_with $(seq "$QUORATE_SEED" $((QUORATE_SEED + 9)))
}

step planted computes 90 "planted bugs are caught" simulator
step_planted() {
    simulator test --no-fail-fast --test planted
    simulator test --no-fail-fast --test raft --test node --test leaderless --test consumers --test cost --test formats \
        -- planted noticed
}

step formats computes 30 "the store agrees with its model in 200 seeds, and no flipped bit of a store is an answer" simulator
step_formats() {
    QUORATE_SEEDS=200 QUORATE_FLIP_EVERY=1 simulator test --test formats -- the_stores_agree a_flipped_bit
}

step instructions computes 60 "the instructions of each operation on three nodes stay within their budget" valgrind
step_instructions() {
    cargo run --locked --profile fast -p cost -- --instructions --check
}

step features computes 20 "clippy with planted bugs, and on the fuzz targets" simulator fuzzers jq
step_features() {
    without_warnings simulator build --tests
    without_warnings fuzzers
}

step doc computes 60 "documentation build" markdown
step_doc() {
    RUSTDOCFLAGS="-D warnings" ci_cargo doc --workspace --no-deps --keep-going --quiet
}

step packages works 20 "the binary has no planted bugs; the files of a release install and work, the console without a network" \
    xtask markdown release chromium playwright ip mount curl jq etcdctl redis-cli kcat go-client typescript-client openssl
step_packages() {
    process deployment/no_planted
    rm -rf target/dist
    PATH="$venv:$PATH" target/ci/xtask dist "$quorate"
    process deployment/installed target/dist
    process deployment/installed_clients target/dist
    local usr=$scratch/unpacked/usr
    dpkg-deb --extract target/dist/*.deb "$scratch/unpacked"
    dpkg-deb --field target/dist/*.deb Recommends | grep libfaketime
    dpkg-deb --field target/dist/*.deb Depends | grep ca-certificates
    "$usr/bin/quorate" version
    ls "$usr"/lib/systemd/system/quorate-backup.{service,timer} \
        "$usr"/share/quorate/{backup.env,monitoring/{alertmanager.yml,alerts.yml,dashboard.json}}
    unshare --net --mount true || { echo "not run: packaged: namespaces need root" && return; }
    # The namespaces have only loopback, and empty folders in place of the pages' and the lessons' sources.
    local isolate='ip link set lo up; mount -t tmpfs none shell/console; mount -t tmpfs none docs; exec "$@"'
    unshare --net --mount sh -ec "$isolate" sh \
        "$venv/python3" verify/process/deployment/packaged.py "$usr/bin/quorate"
}

step failover works 20 "imports while leaders are killed, and failover time" release mount
step_failover() {
    process failures/under_fire
    python3 benches/compare/pause.py "$quorate" --kills 1
}

step api_instructions alone 15 "a request on each API keeps its budget of instructions" release valgrind kafka-libraries
step_api_instructions() {
    "$venv/python3" benches/lockstep/api_instructions.py "$quorate"
}

step steady_state works 15 "the comparison with etcd and Redis reaches the history's limit, at a small size" \
    release etcd-3.5 redis-server
step_steady_state() {
    python3 benches/lockstep/cpu_time.py "$quorate" --steady --keys 2000 --history 2000 --etcd target/etcd-3.5/etcd --redis
}

step runs_bench works 15 "the loads of durable functions have right results in Quorate and its peers, at a small size" \
    release programs python-client typescript-client go-client /usr/lib/postgresql
step_runs_bench() {
    "$venv/python3" benches/runs/runs.py "$quorate" --loads writes children --rounds 1 --runs 40 --children 20 \
        --callers 4 --rust "${quorate%/*}/runs_load" \
        --systems quorate-{python,typescript,go,rust} dbos dbos-queue restate
    "$venv/python3" benches/runs/sleeping.py "$quorate" --runs 2000 --idle-s 1
}

step faults works 30 "partitions, lost writes, kills, clock jumps, lag, watches" \
    release programs ip faketime
step_faults() {
    each process failures/{partition,leaderless,lost_writes,clock_jump} http_api/{payments,watch,fencing,across_apis} \
        observability/lag redis_clients/increments
}

step top works 15 "the busiest keys, and the largest among a million" release
step_top() {
    process observability/top
}

step besieged alone 10 "the latency of ordinary clients beside hostile connections to the HTTP and Redis APIs" release
step_besieged() {
    each process etcd_clients/hostile redis_clients/besieged
}

step degrade waits 15 "old reads and provisional writes on five nodes that are cut 3|2" release ip
step_degrade() {
    process failures/degrade --short
}

step operations waits 30 "emptied disks, old copies, restarts, full disks, logs and descriptors, backups" \
    release mount redis-cli
step_operations() {
    each process storage/{disks,disk_space,full_disk,full_cluster,large_deletions} \
        failures/{restart,surroundings} observability/{readiness,events} membership/{placer,placer_obstacles}
    process observability/partial_outage
    process disaster_recovery/standby_status
    process disaster_recovery/standby_commands
    process disaster_recovery/full_survivor
    process backups/backup --golden core/backup/testdata/golden.qbk
}

step busy_move alone 10 "a busy shard is copied once, and its client keeps its rate" release redis-cli
step_busy_move() {
    process membership/busy_move
}

step examples works 20 "the examples, while nodes are killed" release python-client pytest httpx npm redis-server
step_examples() {
    python_tests ../../examples
}

step etcd waits 20 "etcdctl 3.5, etcd's client libraries, migration" \
    release etcd etcdctl etcd-3.5 npm go-client /usr/share/gocode/src/go.etcd.io/etcd
step_etcd() {
    process etcd_clients/etcdctl --etcd target/etcd-3.5/etcd --etcdctl target/etcd-3.5/etcdctl
    process etcd_clients/clients --need 4 --etcd target/etcd-3.5/etcd
    process migrations/etcd_migrate --etcd target/etcd-3.5
}

step disk_quota waits 5 "a quota that counts streams and the history" release
step_disk_quota() {
    process storage/disk_quota
}

step shortages waits 10 "maintenance without inodes or file handles fails alone" release mount
step_shortages() {
    process storage/shortages
}

step etcd_limits works 20 "large and numerous calls, on etcd and on Quorate" release etcd-3.5 go-client
step_etcd_limits() {
    process etcd_clients/large_calls
}

step etcd_diff waits 15 "random operations on etcd and on Quorate" release programs markdown go-client etcd-3.5
step_etcd_diff() {
    local common=(--seeds 1 --operations 300)
    process etcd_clients/etcd_diff "${common[@]}" --seed 1 --about keys queues members
    process etcd_clients/etcd_diff "${common[@]}" --seed 11 --nodes 3 --about keys queues members
    process etcd_clients/etcd_diff "${common[@]}" --seed 1 --about users
    process etcd_clients/etcd_diff "${common[@]}" --seed 4 --about keys members --etcd target/etcd-3.5/etcd
    process etcd_clients/etcd_diff "${common[@]}" --seed 1 --about keys --forbid keys-only-lease
}

step redis works 20 "random commands on Redis and on Quorate, tools, clients, migration" \
    release redis-server redis-server-8.8 redis-cli npm
step_redis() {
    each process redis_clients/{differential,command_list,clients,defaults,idioms,migrate,sessions}
}

migration_sources=(etcd etcdctl etcd-3.5 go-client redis-{cli,py,server,server-6.2,server-8.8} valkey-server-9.1)
step migrations works 30 "migrations from seeded, interrupted and rolled-back sources" release "${migration_sources[@]}"
step_migrations() {
    each process_in_venv migrations/{from_etcd,from_redis,read_only}
}

step redis_events works 15 "keyspace notifications, clients' caches and the counts of INFO" \
    release redis-server redis-server-8.8 traefik
step_redis_events() {
    each process redis_clients/{notifications,tracking}
}

step redis_cluster works 15 "the Redis Cluster port: tools, clients, BullMQ through a failover, access" \
    release redis-cli npm
step_redis_cluster() {
    process redis_clients/cluster_port/cluster_port
}

step redis_applications alone 25 "Redisson, Spring Session, Lettuce, Jedis, go-redis and rueidis through a failover" \
    release redis-server javac mvn go-client npm
step_redis_applications() {
    each process redis_clients/{applications/applications,sentinel}
}

step libraries waits 20 "Celery, RQ, arq, Sidekiq, BullMQ, Bee-Queue, redis-py's lock and limits" release npm sidekiq
step_libraries() {
    process redis_clients/libraries/libraries
    process redis_clients/libraries/disk_growth
}

step queues works 15 "blocked Redis clients, runaway scripts and expiry, also during failovers and other faults" \
    release faketime mount
step_queues() {
    process redis_clients/queues
    process redis_clients/other_apis
    chaos redis 0.5
}

step large_values alone 10 "fifty Redis clients with values of 7 MiB, without an election; all paths of a value" \
    release kcat etcdctl
step_large_values() {
    process redis_clients/large_values
    each process redis_clients/{value_paths,long_strings,lost_messages}
}

step long_work works 30 "BullMQ, RQ and Redis commands at large sizes, without an election" \
    release npm
step_long_work() {
    process redis_clients/libraries/long_work --backlog 20000
}

source .ci/streams.sh

step lint_programs works 20 "the format and the warnings of the tests in Java and Go" javac mvn go-client
step_lint_programs() {
    python3 verify/process/harness/lint_programs.py
}

step agents waits 10 "an agent calls every tool" release markdown
step_agents() {
    process http_api/agents/agents
}

step more_chaos works 20 "fault injection: five nodes, several lanes, changing nodes, degrade and leaderless keyspaces" \
    release faketime mount
step_more_chaos() {
    chaos all 0.4 --nodes 5
    chaos threads 0.4
    chaos topology 1
    chaos moves 1
    chaos degrade 0.5
    chaos leaderless 0.5
}

# `chaos_swarm ARGUMENT...` runs a swarm on the binary under test, and reports skipped features as `chaos` does.
chaos_swarm() {
    "$quorate" chaos swarm --seed "$QUORATE_SEED" --python "$venv/python" --pairs "$@" |
        sed -E '/libfaketime|only root|mount|confluent-kafka/ s/^skipped: /not run: /'
}

step real_swarm works 45 "ten seeds of the swarm on real processes" release kafka-libraries faketime mount
step_real_swarm() {
    chaos_swarm --seeds 10
}

step console works 30 "all tests of the console and the lab's page, in Chromium" \
    release markdown "${browser[@]}" faketime
step_console() {
    process_in_venv console/console
}

step large_ui alone 15 "the console's pages with 100,000 keys, 1,000 streams and five nodes" release "${browser[@]}"
step_large_ui() {
    process_in_venv console/console --only large
}

step slow waits 10 "phases, slow requests, and spans with a working, dead and hanging collector" \
    release openssl python-client kafka-libraries opentelemetry
step_slow() {
    process_in_venv observability/slow_requests
}

step lab waits 10 "the lab's commands and routes, and the replay of its timeline" markdown release faketime
step_lab() {
    process manual/lab
}

step tutorial waits 20 "all lessons, replayed from the tutorial's text" markdown release faketime curl jq
step_tutorial() {
    process manual/tutorial
}

step recipes waits 15 "the manual's recipes in four languages and curl" \
    markdown release programs python-client go-client typescript-client curl jq
step_recipes() {
    process_in_venv manual/recipes --rust target/ci/release/recipes
}

step four_clients works 15 "the clients of four languages, with lost responses, a killed leader and a cut-off node" \
    release programs python-client go-client typescript-client
step_four_clients() {
    process_in_venv http_api/four_clients/clients --rust target/ci/release/driver "$@"
}

step four_clients_nginx works 20 "the same scenarios through nginx with default settings" \
    release programs python-client go-client typescript-client nginx
step_four_clients_nginx() {
    step_four_clients --nginx
}

step planted_clients works 30 "a planted bug in each of the four clients" \
    release programs python-client go-client typescript-client
step_planted_clients() {
    step_four_clients --planted
}

step bun_and_deno works 20 "the clients' scenarios under Bun and Deno" \
    release programs python-client typescript-client npm javascript-runtimes
step_bun_and_deno() {
    step_four_clients --languages bun deno
}

step javascript_runtimes works 15 "the TypeScript client: repeated requests, renewed files, Jest and CPU time" \
    release typescript-client npm javascript-runtimes openssl
step_javascript_runtimes() {
    process http_api/javascript_runtimes/runtimes
}

step platform waits 15 "certificates and their renewal, quotas, memory.high, the unit, S3's listings" \
    release cc etcd mount openssl redis-server systemd-analyze
step_platform() {
    each process access/tls_files failures/operating_system backups/s3_listings
}

step monitoring waits 10 "the alert rules and the dashboard's queries, with Prometheus and Alertmanager" \
    markdown release openssl prometheus prometheus-alertmanager
step_monitoring() {
    process observability/monitoring
}

step api works 20 "the HTTP API against its OpenAPI document" release schemathesis
step_api() {
    process http_api/api_contract "$venv/schemathesis" --seed "$QUORATE_SEED" --max-examples 10
}

step generated works 15 "clients that are generated from the OpenAPI document make a payment" \
    release npm go java openapi-generator /usr/share/gocode/src/gopkg.in/validator.v2
step_generated() {
    process_in_venv http_api/generated_clients/clients
}

step bad_node alone 10 "the Rust client while a follower is down or paused" release programs
step_bad_node() {
    process http_api/bad_node --load target/ci/release/steady_load
}

step isolation alone 10 "the latency of a keyspace beside an overloaded keyspace" release
step_isolation() {
    process failures/isolation
}

step redis_suite waits 40 "Redis' own test suite" release tclsh redis-source
step_redis_suite() {
    process redis_clients/suite --suite target/redis-source
}

source .ci/releases.sh

# `with_old_release SCRIPT ARGUMENT...` runs a test that starts from the last release.
with_old_release() {
    process_in_venv "$1" --old "target/releases/quorate-${releases[-1]}" "${@:2}"
}

step nodes waits 30 "the pages about changes of nodes, refused nodes, and emptied or lost disks" \
    markdown release curl ip mount faketime releases
step_nodes() {
    each with_old_release manual/operator_pages membership/topology_refusals
    each process storage/disks disaster_recovery/lost_disks
    process manual/operator_pages --only recover recover_stopped
    process disaster_recovery/recover_run
}

step regions waits 15 "two regions through a cut link, a switch, a promotion and a failback" release kafka-libraries
step_regions() {
    process_in_venv disaster_recovery/regions
    process disaster_recovery/standby_waits
}

step returning waits 10 "clients that return after a promotion, a recovery and a restore" release
step_returning() {
    process disaster_recovery/returning_clients
}

step two_sides waits 15 "an old side that still serves, hangs, or starts on empty disks" release releases
step_two_sides() {
    process disaster_recovery/two_sides --old "target/releases/quorate-${releases[-1]}"
}

step old_disks works 15 "the lists of a promotion's lost writes, and their second application" release redis-py python-client
step_old_disks() {
    process_in_venv disaster_recovery/old_disks
}

step members waits 15 "changes of nodes with etcdctl, etcd's Go client and librdkafka" \
    release kafka-libraries etcd-3.5 go /usr/share/gocode/src/go.etcd.io/etcd
step_members() {
    process_in_venv membership/topology_apis --etcdctl target/etcd-3.5/etcdctl
}

step containers waits 15 "the Dockerfile's commands, the Compose file and the files for Kubernetes" \
    markdown release curl ip mount etcd openssl docker-compose kube-apiserver kubectl
step_containers() {
    process deployment/containers
}

step helm_lifecycle works 45 "the Helm chart on a real API server, root_password_file, and quorate verify" \
    markdown release releases curl ip mount etcd etcdctl redis-cli kcat openssl helm kube-apiserver kubectl
step_helm_lifecycle() {
    each process access/founding observability/verify_command
    process deployment/helm/lifecycle --old "target/releases/quorate-${releases[-1]}"
}

# The needs of the tests that use a real client of each API.
team_clients=(python-client kafka-libraries etcdctl redis-cli)

step teams waits 15 "several teams on one cluster, with real clients, and the APIs' own credentials" \
    release markdown openssl "${team_clients[@]}" releases
step_teams() {
    with_old_release access/teams
    process access/rules
    process access/audit
    process access/withdrawn_files
}

step revocation alone 10 "revocations end watches, subscriptions and consumers, also at a cut-off node" \
    release "${team_clients[@]}"
step_revocation() {
    process_in_venv access/revocation
}

step real_issuers works 25 "tokens of oidc-provider and kube-apiserver, through an expiry, a rotation and an outage" \
    release programs "${team_clients[@]}" redis-py go-client typescript-client npm javac mvn openssl \
    markdown etcd kube-apiserver kubectl
step_real_issuers() {
    process access/issuers
    process_in_venv access/real_issuers --rust target/ci/release/driver
}

step behind_proxy works 25 "Keycloak, S3 and a collector behind tinyproxy; a login that outlives three tokens" \
    release markdown "${team_clients[@]}" redis-py javac mvn openssl rclone tinyproxy /usr/share/doc/libnss-wrapper
step_behind_proxy() {
    process_in_venv access/behind_proxy
}

step access_bugs works 30 "planted bugs of access control are caught" workspace markdown openssl "${team_clients[@]}"
step_access_bugs() {
    quorate=$PWD/target/ci/quorate-planted process_in_venv access/planted
}

step topology works 15 "three nodes grow to five and shrink to three others, under load" \
    release programs kafka-libraries releases
step_topology() {
    with_old_release membership/topology --only kills
}

step calm_topology alone 15 "the same changes without kills cause no long pause" \
    release programs kafka-libraries releases
step_calm_topology() {
    with_old_release membership/topology --only calm
}

step any_node waits 15 "a data node serves all four APIs, backups and restores" release kafka-libraries
step_any_node() {
    process_in_venv scale/any_node
}

step stopped_shards waits 10 "streams, watches and partial backups beside shards that have stopped" \
    release kafka-libraries python-client
step_stopped_shards() {
    process_in_venv scale/stopped_shards
}

step nine_nodes works 20 "three nodes of the last release grow to nine with placed keyspaces, and shrink, under load and kills" \
    release programs kafka-libraries releases
step_nine_nodes() {
    with_old_release scale/nine_nodes
}

step transfers works 15 "transfers across shards keep their total in reads and backups, under kills and partitions" release
step_transfers() {
    process scale/transfers
    chaos transfers 0.5
}

step leases waits 10 "leases, locks and elections without tags, under kills and across a restore" release
step_leases() {
    process scale/leases
}

step cuts waits 15 "positions, merged watches and the cuts of backups, under kills and partitions" release
step_cuts() {
    process scale/cuts
}

step spread_topics works 15 "three of Kafka's clients on six nodes, while leaders are killed and shards move" \
    release kafka-libraries npm
step_spread_topics() {
    process_in_venv scale/spread_topics
}

step backups waits 30 "consumers continue after a restore; S3, damaged backups, users, the last node, rewinds" \
    release python-client kafka-libraries etcd etcdctl rclone mount systemd-analyze releases
step_backups() {
    process_in_venv backups/backups --releases "${releases[@]/#/target/releases/quorate-}"
}

step reshards works 15 "a keyspace gets other shards under three examples, while a node and the command are killed" \
    release python-client httpx kafka-libraries
step_reshards() {
    process_in_venv backups/reshards
}

step live_reshards works 15 "a keyspace grows from 1 to 24 shards while it serves, and its books stay exact" \
    release python-client kafka-libraries mount
step_live_reshards() {
    process_in_venv backups/live_reshards
}

step reshard_jobs works 10 "the cluster runs a reshard through kills and upgrades, refuses one, and frees its space" \
    release releases python-client mount
step_reshard_jobs() {
    with_old_release backups/reshard_jobs
}

source .ci/grown.sh

step churn alone 10 "disk space, memory and latency stay flat while data comes and goes" release kafka-libraries
step_churn() {
    process_in_venv size/churn --minutes 5
}

# `fuzz_target FILE` runs the target with this source file. It prints libFuzzer's summary, or the report of a finding.
fuzz_target() {
    local name status=0
    name=$(basename "$1" .rs)
    mkdir -p "corpus/$name" artifacts
    "target/$(rustc --print host-tuple)/release/$name" "corpus/$name" -artifact_prefix="artifacts/$name-" \
        -max_total_time="${fuzz_s:-10}" -seed="$QUORATE_SEED" -timeout=60 >"$scratch/fuzz" 2>&1 || status=$?
    if [ "$status" -eq 0 ]; then echo "$name: $(grep DONE "$scratch/fuzz")"; else tail -n 100 "$scratch/fuzz"; fi
    return "$status"
}

step fuzz computes 20 "ten seconds of every fuzz target" fuzzers
step_fuzz() {
    cd fuzz
    each fuzz_target fuzz_targets/*.rs
}
