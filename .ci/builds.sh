# The builds. A step names those that it needs. Steps run copies in target/ci, which a later build does not disturb.

# The binary under test. A step that needs `release` gets that build instead.
quorate=$PWD/target/ci/quorate

# The commits of the releases, oldest first.
mapfile -t releases < <(sed -n 's/^ *Release { .* commit: "\([0-9a-f]*\)".*/\1/p' core/types/src/versions.rs)

# `ci_cargo COMMAND ARGUMENT...` runs Cargo with the settings of CI.
ci_cargo() {
    cargo "$1" --config .ci/cargo.toml --locked "${@:2}"
}

# `workspace COMMAND ARGUMENT...` runs Cargo on the gate's build. A server has a bug of access control only on request.
workspace() {
    ci_cargo "$1" --profile test --workspace --features access/planted "${@:2}"
}

# `simulator COMMAND ARGUMENT...` runs Cargo on the simulator's build. A world has a planted bug only on request.
simulator() {
    ci_cargo "$1" --profile sim -p sim -p node -p raft-group -p leaderless -p keyspace -p stream -p cost \
        --features sim/planted,node/planted,leaderless/planted,cost/planted "${@:2}"
}

# `build TARGET...` builds a part of the gate's build. With one test among the targets, dependencies have the features
# of the tests, and are built only once.
build() {
    workspace build --test check "$@"
}

# `keep FILE PATH` copies a program to this path below target/ci.
keep() {
    cmp --silent "$1" "target/ci/$2" || install -D "$1" "target/ci/$2"
}

step tools works 30 "installs missing tools"
step_tools() {
    provide cc openssl "${needed[@]}"
}

step xtask computes 30 "xtask"
step_xtask() {
    build --bin xtask
    keep target/debug/xtask xtask
}

step quorate computes 60 "the gate's binary"
step_quorate() {
    [ -n "${QUORATE_BINARY:-}" ] || build --bin quorate
    keep "${QUORATE_BINARY:-target/debug/quorate}" quorate
}

step release computes 120 "the release binary"
step_release() {
    [ -n "${QUORATE_BINARY:-}" ] || cargo build --locked --release
    keep "${QUORATE_BINARY:-target/release/quorate}" release/quorate
}

step programs computes 60 "the checker, etcd-diff, and the examples of the Rust client"
step_programs() {
    local program
    build --bin check --bin etcd-diff --example={driver,recipes,runs_load,steady_load,table_worker,traced}
    # Tests look for these programs beside the binary.
    for program in check etcd-diff examples/{driver,recipes,runs_load,steady_load,table_worker,traced}; do
        keep "target/debug/$program" "release/${program#*/}"
    done
}

step workspace computes 90 "all crates with their tests"
step_workspace() {
    workspace build --all-targets
    keep target/debug/sim sim
    keep target/debug/quorate quorate-planted
}

step simulator computes 90 "the optimized simulator, with the planted bugs and their tests"
step_simulator() {
    simulator build --tests
    keep target/sim/sim release/sim
}

# `fuzzers ARGUMENT...` builds the fuzz targets, which are a workspace of their own. Short runs do not repay the time of
# a full optimization.
fuzzers() (
    cd fuzz
    CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_DEBUG=false RUSTC_WORKSPACE_WRAPPER=clippy-driver \
        cargo build --locked --release "$@"
)

step fuzzers computes 60 "the fuzz targets" c++
step_fuzzers() {
    fuzzers
}

step releases works 120 "the binary of each release, as target/releases/quorate-COMMIT" zstd
step_releases() {
    local commit binary tree
    mkdir -p target/releases
    for commit in "${releases[@]}"; do
        binary=target/releases/quorate-$commit tree=target/releases/source-$commit
        [ ! -e "$binary" ] || continue
        if [ -n "${QUORATE_RELEASES:-}" ]; then
            zstd --decompress --stdout "$QUORATE_RELEASES/quorate-$commit-$(uname -m).zst" >"$binary.partial"
            chmod +x "$binary.partial"
        else
            mkdir -p "$tree"
            git archive "$commit" | tar --extract --touch --directory "$tree"
            # The releases share the builds of their dependencies, and the tests need no optimized code.
            CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 nice -n 19 \
                cargo build --locked --manifest-path "$tree/Cargo.toml" --target-dir target/releases/build --bin quorate
            cp target/releases/build/debug/quorate "$binary.partial"
            rm -r "$tree"
        fi
        mv "$binary.partial" "$binary"
    done
}
