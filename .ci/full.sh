# The steps that the full tier adds to the gate.

# These steps measure time or use all processors. The full tier runs them last, with nothing beside them.
on_idle_machine=(redis_cluster bad_node isolation etcd_large redis_suite upgrade topology large_join large_backup revocation
    access_bugs queues long_work large_node churn large_ui nine_nodes spread_topics capacity fuzz)

# The commits of the releases 0.1.0, 0.2.0 and 0.3.0.
releases=(b7708da 66cad2e 2b346ad)

# `each COMMAND WORD...` runs the command for each word, also after a failure, and fails if any of these runs failed.
each() {
    local word failed=()
    for word in "${@:2}"; do "$1" "$word" || failed+=("$word"); done
    [ "${#failed[@]}" -eq 0 ] || { echo "failed: ${failed[*]}" >&2 && return 1; }
}

# The crates with planted bugs. One build serves the seeds and the planted bugs: a run has a bug only on request.
planted=(-p sim -p node -p raft-group -p leaderless --features "sim/planted,node/planted,leaderless/planted")
sim_tests() {
    ci_cargo test --profile sim "${planted[@]}" "$@"
}

step features "clippy with planted bugs and on the fuzz targets; the binary without the features of tests"
step_features() {
    ci_cargo clippy "${planted[@]}" --all-targets -- -D warnings
    ci_cargo check -p quorate-cli
    # The fuzz targets are a workspace of their own. The variable skips the build of libFuzzer: clippy links nothing.
    CUSTOM_LIBFUZZER_PATH=/none/libfuzzer.a \
        ci_cargo clippy --manifest-path fuzz/Cargo.toml --target-dir target -- -D warnings
}

step doc "documentation build"
step_doc() {
    RUSTDOCFLAGS="-D warnings" ci_cargo doc --workspace --no-deps --quiet
}

step site "the manual's site: its links, and its search in Chromium" mdbook chromium playwright
step_site() {
    build --bin xtask
    target/debug/xtask site
    "$venv/python3" verify/process/manual_site.py target/site/html
}

step sim "thousands of simulated seeds, on the simulator's optimized build"
step_sim() {
    sim_tests --test planted --no-run
    target/sim/sim --scenario verify/sim/scenarios/fast/early_acks_in_short_lives.toml --seeds 0..120 \
        --require-marks verify/sim/marks/short_lives.txt
    target/sim/sim --scenario verify/sim/scenarios/fast/long_histories.toml --seeds 0..40 \
        --require-marks verify/sim/marks/long_histories.txt
    target/sim/sim --scenarios verify/sim/scenarios/slow --seeds 0..10
    target/sim/sim --seeds 0..8 --meta
    target/sim/sim --scenarios verify/sim/scenarios/fast --seeds 0..2000 --require-marks verify/sim/marks/fast.txt
    target/sim/sim --scenarios verify/sim/scenarios/degrade --seeds 0..2000 --require-marks verify/sim/marks/degrade.txt
    target/sim/sim --scenarios verify/sim/scenarios/streams --seeds 0..2000 --require-marks verify/sim/marks/streams.txt
    target/sim/sim --scenarios verify/sim/scenarios/spread --seeds 0..2000 --require-marks verify/sim/marks/spread.txt
    target/sim/sim --scenarios verify/sim/scenarios/redis --seeds 0..2000 --require-marks verify/sim/marks/redis.txt
    target/sim/sim --scenarios verify/sim/scenarios/threads --seeds 0..200 --require-marks verify/sim/marks/threads.txt
    target/sim/sim --scenarios verify/sim/scenarios/topology --seeds 0..2000 \
        --require-marks verify/sim/marks/topology.txt
    target/sim/sim --scenarios verify/sim/scenarios/placement --seeds 0..2000 \
        --require-marks verify/sim/marks/placement.txt
    target/sim/sim --scenario verify/sim/scenarios/growth/nine_nodes.toml --seeds 0..20
    target/sim/sim --scenario verify/sim/scenarios/growth/sixty_nodes.toml --seeds 0..1
}

step search "new simulated seeds; a failure is reported, but does not fail the run"
step_search() {
    sim_tests --test planted --no-run
    # The same commit always gets the same seeds.
    local first=$((2000 + 0x$(git rev-parse --short=7 HEAD)))
    for scenarios in fast degrade streams spread redis threads topology placement; do
        timeout 300 target/sim/sim --scenarios "verify/sim/scenarios/$scenarios" --seeds "$first..$((first + 30))" \
            --known 0 || echo "the search in $scenarios from seed $first did not finish"
    done
}

step planted "planted bugs are caught"
step_planted() {
    sim_tests --no-fail-fast --test planted
    sim_tests --no-fail-fast --test raft --test node --test leaderless -- planted noticed
}

step packages "the binary has no planted bugs; the files of a release install and work, the console without a network" \
    quorate chromium playwright ip mount curl jq etcdctl redis-cli kcat
step_packages() {
    process no_planted
    rm -rf target/dist
    build --bin xtask
    PATH="$venv:$PATH" target/debug/xtask dist "$quorate"
    process installed target/dist
    local usr=$logs/unpacked/usr
    dpkg-deb --extract target/dist/*.deb "$logs/unpacked"
    dpkg-deb --field target/dist/*.deb Recommends | grep libfaketime
    dpkg-deb --field target/dist/*.deb Depends | grep ca-certificates
    "$usr/bin/quorate" version
    ls "$usr"/lib/systemd/system/quorate-backup.{service,timer} \
        "$usr"/share/quorate/{backup.env,monitoring/{alerts.yml,dashboard.json}}
    # The namespaces have only loopback, and empty folders in place of the pages' and the lessons' sources.
    local isolate='ip link set lo up; mount -t tmpfs none shell/console; mount -t tmpfs none docs; exec "$@"'
    unshare --net --mount sh -ec "$isolate" sh "$venv/python3" verify/process/packaged.py "$usr/bin/quorate"
}

step failover "imports while leaders are killed, and failover time" quorate mount
step_failover() {
    process under_fire
    python3 benches/compare/pause.py "$quorate" --kills 1
}

step faults "partitions, lost writes, kills, clock jumps, lag, watches, hostile connections" quorate check ip faketime
step_faults() {
    each process partition leaderless lost_writes payments clock_jump lag watch fencing across_apis hostile \
        redis_clients/increments
}

step top "the busiest keys, and the largest among a million" quorate
step_top() {
    process top
}

step besieged "hostile connections to the Redis API" quorate
step_besieged() {
    process redis_clients/besieged
}

step degrade "old reads and provisional writes on five nodes that are cut 3|2" quorate ip
step_degrade() {
    process degrade --short
}

step operations "emptied disks, old copies, restarts, full disks, logs and descriptors, backups" quorate mount redis-cli
step_operations() {
    each process disks restart readiness disk_space full_disk events placer placer_obstacles surroundings
    process backup --golden core/backup/testdata/golden.qbk
}

step examples "the examples, while nodes are killed" quorate python-client pytest npm redis-server
step_examples() {
    python_tests ../../examples
    "$venv/python" examples/payments/load.py --under-fire "$quorate" --other-writes 1000000
}

step etcd "etcdctl 3.5, etcd's client libraries, migration" \
    quorate etcd etcdctl etcd-3.5 npm go /usr/share/gocode/src/go.etcd.io/etcd
step_etcd() {
    process etcd_clients/etcdctl --etcd target/etcd-3.5/etcd --etcdctl target/etcd-3.5/etcdctl
    process etcd_clients/clients --need 3 --etcd target/etcd-3.5/etcd
    process etcd_migrate --etcd target/etcd-3.5
}

step etcd_diff "random operations on etcd and on Quorate" quorate etcd-diff etcd-current
step_etcd_diff() {
    local common=(--etcd target/etcd-current/etcd --seeds 1 --operations 300)
    process etcd_diff "${common[@]}" --seed 1 --about keys queues members
    process etcd_diff "${common[@]}" --seed 11 --nodes 3 --about keys queues members
    process etcd_diff "${common[@]}" --seed 1 --about users
}

step redis "random commands on Redis and on Quorate, tools, clients, migration" quorate redis-server redis-cli npm
step_redis() {
    each process redis_clients/{differential,clients,defaults,migrate}
}

step redis_cluster "the Redis Cluster port: tools, clients, BullMQ through a failover, access" quorate redis-cli npm
step_redis_cluster() {
    process redis_clients/cluster_port/cluster_port
}

step libraries "Celery, RQ, arq, Sidekiq, BullMQ, redis-py's lock and limits" quorate npm sidekiq
step_libraries() {
    process redis_clients/libraries/libraries
    process redis_clients/libraries/disk_growth
}

step queues "blocked Redis clients, runaway scripts and expiry, also during failovers and other faults" \
    quorate faketime mount
step_queues() {
    process redis_clients/queues
    process redis_clients/other_apis
    "$quorate" chaos run redis --minutes 0.5 --report target/chaos-redis.html
}

step long_work "BullMQ, RQ and Redis commands at large sizes, without an election, also on busy processors" quorate npm
step_long_work() {
    process redis_clients/libraries/long_work
    process redis_clients/libraries/long_work --busy
}

step streams "streams: catching up, repair, retention, compaction, power cuts" quorate python-client
step_streams() {
    process_in_venv streams
}

step kafka "Kafka's clients, bad input, a full disk, faults" \
    quorate python-client kafka-libraries kcat mount npm go /usr/share/gocode/src/github.com/Shopify/sarama
step_kafka() {
    each process_in_venv kafka_clients/{clients,bad_input,full_disk,faults}
}

step agents "an agent calls every tool" quorate
step_agents() {
    process agents/agents
}

step more_chaos "fault injection: five nodes, several lanes, changing nodes, degrade and leaderless keyspaces" \
    quorate faketime mount
step_more_chaos() {
    "$quorate" chaos run all --nodes 5 --minutes 0.4 --report target/chaos-5.html
    "$quorate" chaos run threads --minutes 0.4 --report target/chaos-threads.html
    "$quorate" chaos run topology --minutes 1 --report target/chaos-topology.html
    "$quorate" chaos run moves --minutes 1 --report target/chaos-moves.html
    "$quorate" chaos run degrade --minutes 0.5 --report target/chaos-degrade.html
    "$quorate" chaos run leaderless --minutes 0.5 --report target/chaos-leaderless.html
}

step console "all tests of the console and the lab's page, in Chromium" "${browser[@]}" faketime
step_console() {
    process_in_venv console/console
}

step large_ui "the console's pages with 100,000 keys, 1,000 streams and five nodes" "${browser[@]}"
step_large_ui() {
    process_in_venv console/console --only large
}

step slow "phases, slow requests, and spans with a working, dead and hanging collector" \
    quorate openssl python-client kafka-libraries opentelemetry
step_slow() {
    process_in_venv slow_requests
}

step lab "the lab's commands and routes, and the replay of its timeline" quorate faketime
step_lab() {
    process lab
}

step tutorial "all lessons, replayed from the tutorial's text" quorate faketime curl jq
step_tutorial() {
    process tutorial
}

step recipes "the manual's recipes in Python, Rust and curl" quorate recipes python-client curl jq
step_recipes() {
    process_in_venv recipes --rust target/ci/recipes
}

step monitoring "the alert rules and the dashboard's queries, with promtool and Prometheus" quorate prometheus
step_monitoring() {
    process monitoring
}

step api "the HTTP API against its OpenAPI document" quorate schemathesis
step_api() {
    process api_contract "$venv/schemathesis" --seed 1
}

step generated "clients that are generated from the OpenAPI document make a payment" \
    quorate npm go java openapi-generator /usr/share/gocode/src/gopkg.in/validator.v2
step_generated() {
    process_in_venv generated_clients/clients
}

step bad_node "the Rust client while a follower is down or paused" quorate steady_load
step_bad_node() {
    process bad_node --load target/ci/steady_load
}

step isolation "the latency of a keyspace beside an overloaded keyspace" quorate
step_isolation() {
    process isolation
}

step etcd_large "a large range and a large snapshot in bounded memory" quorate etcdctl
step_etcd_large() {
    process etcd_large --keys 500000 --gib 0.5
}

step redis_suite "Redis' own test suite" quorate tclsh redis-source
step_redis_suite() {
    process redis_clients/suite --suite target/redis-source
}

# `provide_release COMMIT` puts the binary of a release at target/releases/quorate-COMMIT.
provide_release() {
    local binary=target/releases/quorate-$1 tree=target/releases/source-$1
    [ ! -e "$binary" ] || return 0
    mkdir -p target/releases
    if [ -n "${QUORATE_RELEASES:-}" ]; then
        zstd --decompress --stdout "$QUORATE_RELEASES/quorate-$1-$(uname -m).zst" >"$binary.partial"
        chmod +x "$binary.partial"
    else
        mkdir -p "$tree"
        git archive "$1" | tar --extract --touch --directory "$tree"
        # The releases share the builds of their dependencies, and the test needs no optimized code.
        CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
            cargo build --locked --manifest-path "$tree/Cargo.toml" --target-dir target/releases/build --bin quorate
        cp target/releases/build/debug/quorate "$binary.partial"
        rm -r "$tree"
    fi
    mv "$binary.partial" "$binary"
}

upgrade_from() {
    process upgrade --old "target/releases/quorate-$1"
}

step upgrade "rolling upgrades from each release, and back" quorate zstd
step_upgrade() {
    for commit in "${releases[@]}"; do provide_release "$commit"; done
    each upgrade_from "${releases[@]}"
}

# The last release whose nodes cannot change.
fixed_release=66cad2e

# `with_old_release SCRIPT` runs a test that starts from that release.
with_old_release() {
    process_in_venv "$1" --old "target/releases/quorate-$fixed_release"
}

step nodes "the pages about changes of nodes, refused nodes, and disks before an upgrade is finalized" \
    quorate curl ip mount faketime zstd
step_nodes() {
    provide_release "$fixed_release"
    each with_old_release operator_pages topology_refusals disks lost_disks
    process operator_pages --only recover
}

step members "changes of nodes with etcdctl, etcd's Go client and librdkafka" \
    quorate kafka-libraries etcd-3.5 go /usr/share/gocode/src/go.etcd.io/etcd
step_members() {
    process_in_venv topology_apis --etcdctl target/etcd-3.5/etcdctl
}

step containers "the Dockerfile's commands, the Compose file and the files for Kubernetes" \
    quorate curl ip mount etcd docker-compose kube-apiserver kubectl
step_containers() {
    process containers
}

# The needs of the tests that use a real client of each API.
team_clients=(quorate python-client kafka-libraries etcdctl redis-cli)

step teams "several teams on one cluster, with real clients, and the credentials of 0.2.0" "${team_clients[@]}" zstd
step_teams() {
    provide_release "$fixed_release"
    with_old_release access/teams
    process access/rules
}

step revocation "revocations end watches, subscriptions and consumers, also at a cut-off node" "${team_clients[@]}"
step_revocation() {
    process_in_venv access/revocation
}

step access_bugs "planted bugs of access control are caught" "${team_clients[@]}"
step_access_bugs() {
    # Only the crates that depend on `access` differ from the gate's build.
    build --bin quorate --features access/planted
    cp --remove-destination target/debug/quorate target/ci/quorate-planted
    quorate=$PWD/target/ci/quorate-planted process_in_venv access/planted
}

step topology "three nodes grow to five and shrink to three others, under load" quorate check kafka-libraries zstd
step_topology() {
    provide_release "$fixed_release"
    with_old_release topology
}

step any_node "a data node serves all four APIs, backups and restores" quorate kafka-libraries
step_any_node() {
    process_in_venv scale/any_node
}

step older_clients "the command lines of all releases beside balanced keyspaces" quorate zstd
step_older_clients() {
    local release
    for release in "${releases[@]}"; do
        provide_release "$release"
        process scale/older_clients --old "target/releases/quorate-$release"
    done
}

step nine_nodes "three nodes of release 0.3.0 grow to nine with placed keyspaces, and shrink, under load and kills" \
    quorate check kafka-libraries zstd
step_nine_nodes() {
    provide_release "${releases[2]}"
    process_in_venv scale/nine_nodes --old "target/releases/quorate-${releases[2]}"
}

step spread_topics "three of Kafka's clients on six nodes, while leaders are killed and shards move" \
    quorate kafka-libraries npm
step_spread_topics() {
    process_in_venv scale/spread_topics
}

step capacity "each of six or nine nodes stores only its share" quorate kafka-libraries
step_capacity() {
    "$venv/python3" benches/capacity.py "$quorate" --check --loads http,redis,kafka --rounds 1 --idle-shards 0 \
        --writes 60000
}

step large_join "a node copies a large stream in bounded memory, and is killed meanwhile" quorate
step_large_join() {
    process topology_streams
}

step backups "consumers continue after a restore; S3, damaged backups, users, the last node, rewinds" \
    quorate python-client kafka-libraries etcd etcdctl rclone mount zstd
step_backups() {
    for commit in "${releases[@]}"; do provide_release "$commit"; done
    process_in_venv backups/backups --old "target/releases/quorate-$fixed_release" \
        --releases "${releases[@]/#/target/releases/quorate-}"
}

step large_backup "a large backup, its restore and a large rewind in bounded memory" quorate python-client
step_large_backup() {
    process_in_venv backups/large
}

step large_node "a join, a backup, its restore, a defragmentation and the console on a node with many keys" \
    quorate chromium playwright
step_large_node() {
    local keys=${LARGE_NODE_KEYS:-1000000}
    process_in_venv size/large_node --keys "$keys" --idempotency-keys $((keys / 2))
}

step churn "disk space, memory and latency stay flat while data comes and goes" quorate kafka-libraries
step_churn() {
    process_in_venv size/churn --minutes "${CHURN_MINUTES:-30}"
}

# `fuzz_target FILE` runs the target with this source file. It prints libFuzzer's summary, or the report of a finding.
fuzz_target() {
    local name status=0
    name=$(basename "$1" .rs)
    mkdir -p "corpus/$name" artifacts
    "target/$(rustc --print host-tuple)/release/$name" "corpus/$name" -artifact_prefix="artifacts/$name-" \
        -max_total_time="${FUZZ_SECONDS:-60}" -timeout=60 >"$logs/fuzz" 2>&1 || status=$?
    if [ "$status" -eq 0 ]; then echo "$name: $(grep DONE "$logs/fuzz")"; else tail -n 100 "$logs/fuzz"; fi
    return "$status"
}

step fuzz "a bounded run of every fuzz target" c++
step_fuzz() {
    cd fuzz
    # Runs this short do not repay the time of a full optimization.
    CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_DEBUG=false cargo build --locked --release
    each fuzz_target fuzz_targets/*.rs
}
