# The steps of the gate. They share one build.

# `process SCRIPT ARGUMENT...` runs an end-to-end test on the binary under test.
process() {
    python3 "verify/process/$1.py" "$quorate" "${@:2}"
}

# `process_in_venv SCRIPT ARGUMENT...` does the same for a test that imports packages from PyPI.
process_in_venv() {
    PATH="$venv:$PATH" process "$@"
}

# `python_tests ARGUMENT...` runs pytest with the settings of the Python client.
python_tests() {
    (cd clients/python && PATH="$venv:$PATH" QUORATE_BINARY=$quorate pytest -q "$@")
}

# `chaos SCENARIO MINUTES ARGUMENT...` injects faults into the binary under test. Of the skipped faults, only those
# that the machine prevents count as `not run`. The others exist only in the simulator.
chaos() {
    "$quorate" chaos run "$1" --minutes "$2" --seed "$QUORATE_SEED" --report "target/chaos-$chosen-$1.html" "${@:3}" |
        sed -E '/libfaketime|its file cannot|only root|mount/ s/^skipped: /not run: /'
}

step format works 10 "rustfmt, and ruff's formatter and linter" ruff
step_format() {
    cargo fmt --all --check
    cargo fmt --manifest-path fuzz/Cargo.toml --check
    cargo fmt --manifest-path benches/clients/rust/Cargo.toml --check
    git ls-files -z '*.py' | xargs -0 "$venv/ruff" format --check
    "$venv/ruff" check .
}

step workflows waits 5 "the workflows of GitHub Actions" actionlint
step_workflows() {
    actionlint .github/workflows/*.yml
}

step deny waits 10 "licences and sources of dependencies" cargo-deny
step_deny() {
    cargo deny --all-features --locked check bans licenses sources
}

step advisories waits 10 "security advisories of dependencies" cargo-deny
step_advisories() {
    if cargo deny fetch db >/dev/null 2>&1; then
        cargo deny --all-features --locked check advisories
    else
        echo "not run: advisories: their database cannot be reached"
    fi
}

step types works 15 "mypy on the Python client, the examples and the typed tests" \
    mypy pytest httpx python-client kafka-libraries playwright redis-py
step_types() {
    "$venv/mypy" --config-file verify/process/kafka_clients/mypy.ini
    "$venv/mypy" --strict --exclude test_ .ci/runner
    "$venv/mypy" --strict tools/chaos/src/swarm/producer.py
    cd clients/python
    "$venv/mypy"
    for example in ../../examples/*/README.md; do
        MYPYPATH=../../examples "$venv/mypy" "$(dirname "$example")"
    done
}

step javascript works 10 "tsc and the linter on the console" npm console-packages
step_javascript() {
    cd shell/console
    npm run --silent types
    npm run --silent lint
}

step tidy works 10 "layout, rules of the architecture, links" xtask markdown
step_tidy() {
    target/ci/xtask tidy
}

step runner waits 10 "the runner of these steps, and the harness of the end-to-end tests" pytest
step_runner() {
    "$venv/pytest" -q -p no:cacheprovider .ci/runner
    "$venv/pytest" -q -p no:cacheprovider verify/process/harness/test_*.py
}

# `without_warnings COMMAND...` repeats a build, and fails if it has warnings. Clippy is the compiler of these builds,
# and Cargo repeats the warnings of crates that are already built.
without_warnings() {
    "$@" --message-format json | jq --raw-output '.message.rendered // empty' >"$scratch/warnings"
    cat "$scratch/warnings"
    [ ! -s "$scratch/warnings" ]
}

step clippy computes 30 "clippy on all crates and their tests" workspace jq markdown
step_clippy() {
    without_warnings workspace build --all-targets
}

step pages works 20 "every command of the README's session and of the manual's sessions" \
    markdown quorate curl jq etcdctl redis-cli kcat ip mount
step_pages() {
    process manual/docs_commands
    process manual/operator_pages --only grow
}

step clients works 20 "one real client for each API: the Python client, etcdctl, redis-py and kcat" \
    markdown quorate python-client pytest httpx gunicorn ruff etcd etcdctl redis-server redis-cli kcat kafka-libraries
step_clients() {
    python_tests
    process etcd_clients/etcdctl
    process redis_clients/clients --only python
    process_in_venv kafka_clients/clients --only with_kcat
}

step typescript works 15 "the TypeScript client: the linter, tsc and its tests" markdown quorate typescript-client
step_typescript() {
    cd clients/typescript
    rm -rf dist
    npm run --silent lint
    QUORATE_BINARY=$quorate npm test --silent
}

step golang works 20 "the Go client: gofmt, go vet, and its tests with the race detector" markdown quorate go-client cc
step_golang() {
    gofmt -l clients/go benches/runs/go verify/process/http_api/{four_clients,workers} | diff /dev/null -
    cd clients/go
    # With equal flags, both commands share one build of the standard library.
    export CGO_ENABLED=1 CC=gcc GOFLAGS="-race -buildvcs=false"
    go vet ./...
    QUORATE_BINARY=$quorate go test -count 1 ./...
}

# The needs of the tests that drive a browser.
browser=(chromium playwright npm console-packages python-client)

step browser works 10 "one short pass through the console, in Chromium" quorate markdown "${browser[@]}"
step_browser() {
    process_in_venv console/console --only smoke
}

step permissions works 20 "the permissions of every call of every API, and their page" markdown quorate curl ip
step_permissions() {
    process access/matrix
    process access/strangers
}

step chart works 5 "the objects of the Helm chart, and the manifest that it generates" quorate helm openssl pyyaml
step_chart() {
    process_in_venv deployment/helm/rendering
}

step issuers waits 10 "logins with an issuer's tokens: four APIs, wrong tokens, expiry, renewal, a proxy" quorate openssl
step_issuers() {
    process access/issuers --only apis tokens expiry namesake people
    process access/logins
}

step chaos works 10 "fault injection on three nodes" quorate faketime mount
step_chaos() {
    chaos all 0.4 --nodes 3
}

step cost computes 30 "the allocations and the other work of each operation are those of the tables"
step_cost() {
    local version
    version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    # The tests compare the work that is the same in every build.
    [[ $(rustc --version) = "rustc $version."* && $(rustc --print host-tuple) = x86_64-unknown-linux-gnu ]] ||
        { echo "not run: allocations: their table is for Rust $version on x86-64" && return; }
    workspace build --test cost
    keep target/debug/cost cost
    target/ci/cost --check --allocations
}

step seeds computes 60 "over 200 simulated seeds, on the build of the tests" workspace
step_seeds() {
    # So few seeds reach the rare marks only by chance. The step `sim` requires the marks.
    target/ci/sim --scenarios verify/sim/scenarios/fast --seeds 0..120
    target/ci/sim --scenarios verify/sim/scenarios/degrade --seeds 0..30
    target/ci/sim --scenarios verify/sim/scenarios/streams --seeds 0..35
    target/ci/sim --scenarios verify/sim/scenarios/jobs --seeds 0..18
    target/ci/sim --scenarios verify/sim/scenarios/runs --seeds 0..8
    target/ci/sim --scenarios verify/sim/scenarios/spread --seeds 0..12
    target/ci/sim --scenarios verify/sim/scenarios/across --seeds 0..40
    target/ci/sim --scenarios verify/sim/scenarios/redis --seeds 0..26
    target/ci/sim --scenarios verify/sim/scenarios/threads --seeds 0..15
    target/ci/sim --scenarios verify/sim/scenarios/topology --seeds 0..26
    target/ci/sim --scenarios verify/sim/scenarios/placement --seeds 0..30
    target/ci/sim --scenarios verify/sim/scenarios/standby --seeds 0..10
    target/ci/sim --scenario verify/sim/scenarios/swarm/swarm.toml --seeds 0..12
}

step test works 45 "tests of all crates" workspace markdown faketime
step_test() {
    workspace test --no-fail-fast 2>&1 | tee "$scratch/tests" && return
    # The output of a failed test can be thousands of lines above the end.
    printf '\n=== failures\n'
    grep -B 25 '^error: test failed' "$scratch/tests" || true
    grep -A 4 'panicked at' "$scratch/tests" || true
    return 1
}
