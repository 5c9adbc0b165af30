# The steps of the gate. They compile each crate twice: for clippy, and for all tests and programs.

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

step format "rustfmt, and ruff's formatter and linter" ruff
step_format() {
    cargo fmt --all --check
    cargo fmt --manifest-path fuzz/Cargo.toml --check
    git ls-files -z '*.py' | xargs -0 "$venv/ruff" format --check
    "$venv/ruff" check .
}

step workflows "the workflows of GitHub Actions" actionlint
step_workflows() {
    actionlint .github/workflows/*.yml
}

step deny "licences, sources and advisories of dependencies" cargo-deny
step_deny() {
    cargo deny --all-features --locked check bans licenses sources
    # Advisories need their database from the network; without it the check cannot run, and says so.
    if cargo deny fetch db >/dev/null 2>&1; then
        cargo deny --all-features --locked check advisories
    else
        echo "advisories NOT checked: their database cannot be reached from here"
    fi
}

step types "mypy on the Python client, the examples and the typed tests" mypy pytest python-client kafka-libraries
step_types() {
    "$venv/mypy" --config-file verify/process/kafka_clients/mypy.ini
    cd clients/python
    "$venv/mypy"
    for example in ../../examples/*/README.md; do
        MYPYPATH=../../examples "$venv/mypy" "$(dirname "$example")"
    done
}

step javascript "tsc and the linter on the console" npm console-packages
step_javascript() {
    cd shell/console
    npm run --silent types
    npm run --silent lint
}

step tidy "layout, rules of the architecture, links"
step_tidy() {
    build --bin xtask
    target/debug/xtask tidy
}

step clippy "clippy on all crates and their tests"
step_clippy() {
    ci_cargo clippy --workspace --all-targets -- -D warnings
}

step build "build of all tests"
step_build() {
    ci_cargo test --workspace --no-run
}

step pages "every command of the README's session and of the manual's sessions" \
    quorate curl jq etcdctl redis-cli kcat ip mount
step_pages() {
    process docs_commands
    process operator_pages --only grow
}

step clients "one real client for each API: the Python client, etcdctl, redis-py and kcat" \
    quorate python-client pytest ruff etcd etcdctl redis-server redis-cli kcat kafka-libraries
step_clients() {
    python_tests
    process etcd_clients/etcdctl
    process redis_clients/clients --only python
    process_in_venv kafka_clients/clients --only with_kcat
}

# The needs of the tests that drive a browser.
browser=(quorate chromium playwright npm console-packages)

step browser "one short pass through the console, in Chromium" "${browser[@]}"
step_browser() {
    process_in_venv console/console --only smoke
}

step permissions "the permissions of every call of every API, and their page" quorate curl
step_permissions() {
    process access/matrix
}

step chaos "fault injection on three nodes" quorate faketime mount
step_chaos() {
    "$quorate" chaos run all --nodes 3 --minutes 0.4 --report target/chaos-3.html
}

step seeds "over 200 simulated seeds, on the build of the tests" sim
step_seeds() {
    # So few seeds reach the rare marks only by chance. The step `sim` requires the marks.
    target/ci/sim --scenarios verify/sim/scenarios/fast --seeds 0..120
    target/ci/sim --scenarios verify/sim/scenarios/degrade --seeds 0..30
    target/ci/sim --scenarios verify/sim/scenarios/streams --seeds 0..35
    target/ci/sim --scenarios verify/sim/scenarios/spread --seeds 0..12
    target/ci/sim --scenarios verify/sim/scenarios/redis --seeds 0..26
    target/ci/sim --scenarios verify/sim/scenarios/threads --seeds 0..15
    target/ci/sim --scenarios verify/sim/scenarios/topology --seeds 0..20
    target/ci/sim --scenarios verify/sim/scenarios/placement --seeds 0..27
}

step test "tests of all crates" faketime
step_test() {
    ci_cargo test --workspace --no-fail-fast 2>&1 | tee "$logs/tests" && return
    # The output of a failed test can be thousands of lines above the end.
    printf '\n=== failures\n'
    grep -B 25 '^error: test failed' "$logs/tests" || true
    grep -A 4 'panicked at' "$logs/tests" || true
    return 1
}
