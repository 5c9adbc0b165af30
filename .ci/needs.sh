# Provides the needs of the chosen steps, which are in the array `needed`: tools, and programs of the workspace.

# Debian's packages for each need. The need is met if its command or its folder exists.
declare -A debian=(
    [c++]="g++"
    [cc]="gcc libc6-dev"
    [chromium]="chromium"
    [curl]="curl"
    [etcd]="etcd-server"
    [etcdctl]="etcd-client"
    [faketime]="faketime"
    [git]="git"
    [go]="golang-go"
    [ip]="iproute2"
    [java]="default-jre-headless"
    [jq]="jq"
    [kcat]="kcat"
    [mount]="mount"
    [npm]="npm"
    [openssl]="openssl"
    [prometheus]="prometheus"
    [redis-cli]="redis-tools"
    [redis-server]="redis-server"
    [sidekiq]="ruby-sidekiq"
    [tclsh]="tcl"
    [zstd]="zstd"
    [/usr/share/gocode/src/github.com/Shopify/sarama]="golang-github-shopify-sarama-dev"
    [/usr/share/gocode/src/go.etcd.io/etcd]="golang-etcd-server-dev"
    [/usr/share/gocode/src/gopkg.in/validator.v2]="golang-gopkg-validator.v2-dev"
)

# pip's arguments for each need. The packages go into one virtual environment.
venv=$PWD/target/ci-venv/bin
declare -A pypi=(
    [kafka-libraries]="-r verify/process/kafka_clients/requirements.txt"
    [mypy]="mypy==2.4.1"
    [openapi-generator]="openapi-generator-cli==7.26.0"
    [opentelemetry]="opentelemetry-sdk==1.46.2 opentelemetry-proto==1.46.2"
    [playwright]="playwright==1.66.1"
    [pytest]="pytest==9.2.0"
    [python-client]="-e clients/python"
    [ruff]="ruff==0.17.7"
    [schemathesis]="schemathesis==4.32.5"
)

# conda-forge's package for each need whose name differs.
declare -A conda=([kube-apiserver]=kubernetes-server [kubectl]=kubernetes-client)

# The path below target/debug of each program of the workspace. Steps run the copies in target/ci.
declare -A programs=(
    [check]=check
    [etcd-diff]=etcd-diff
    [quorate]=quorate
    [recipes]=examples/recipes
    [sim]=sim
    [steady_load]=examples/steady_load
)
quorate=$PWD/target/ci/quorate

# `ci_cargo COMMAND ARGUMENT...` runs Cargo with the settings of CI.
ci_cargo() {
    cargo "$1" --config .ci/cargo.toml --locked "${@:2}"
}

# `build TARGET...` builds a part of the step `test`. With one test among the targets, dependencies have the features
# of that step, and are built only once.
build() {
    ci_cargo build --workspace --test check "$@"
}

is_installed() {
    [[ $1 = /* && -d $1 ]] || command -v "$1" >/dev/null
}

# `from_conda PROGRAM` installs a program of conda-forge, whose build from source would take minutes.
from_conda() {
    local verb=create
    [ ! -d target/tools/conda-meta ] || verb=install
    is_installed micromamba && micromamba "$verb" -y -q -p "$PWD/target/tools" -c conda-forge "$1"
}

step_tools() {
    local need packages=() requirements=() others=() words sudo=()
    for need in $(printf '%s\n' cc git openssl "${needed[@]}" | sort -u); do
        if [ -n "${debian[$need]:-}" ]; then
            read -ra words <<<"${debian[$need]}"
            is_installed "$need" || packages+=("${words[@]}")
        elif [ -n "${pypi[$need]:-}" ]; then
            read -ra words <<<"${pypi[$need]}"
            requirements+=("${words[@]}")
        elif [ -z "${programs[$need]:-}" ]; then
            others+=("$need")
        fi
    done
    python3 -c 'import ensurepip, venv' 2>/dev/null || packages+=(python3 python3-venv)
    if [ "${#packages[@]}" -gt 0 ]; then
        [ "$EUID" -eq 0 ] || sudo=(sudo)
        "${sudo[@]}" apt-get update -q
        "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -q "${packages[@]}"
    fi
    if [ "${#requirements[@]}" -gt 0 ]; then
        [ -x "$venv/pip" ] || python3 -m venv "${venv%/bin}"
        "$venv/pip" install --quiet "${requirements[@]}"
    fi
    for need in "${others[@]}"; do
        case $need in
        actionlint | docker-compose | kube-apiserver | kubectl | mdbook | rclone)
            is_installed "$need" || from_conda "${conda[$need]:-$need}" ||
                { echo "$need is missing: install it, or micromamba" >&2 && return 1; }
            ;;
        cargo-deny) is_installed cargo-deny || from_conda cargo-deny || cargo install --locked --debug cargo-deny ;;
        console-packages) (cd shell/console && npm install --no-package-lock --no-audit --no-fund --loglevel error) ;;
        *) [ -d "target/$need" ] || .ci/download "$need" "target/$need" ;;
        esac
    done
}

step_binaries() {
    local need path targets=() files=()
    mkdir -p target/ci
    for need in $(printf '%s\n' "${needed[@]}" | sort -u); do
        path=${programs[$need]:-}
        if [ "$need" = quorate ] && [ -n "${QUORATE_BINARY:-}" ]; then
            [ "$QUORATE_BINARY" -ef "$quorate" ] || cp --remove-destination "$QUORATE_BINARY" "$quorate"
        elif [ -n "$path" ]; then
            if [ "$path" = "$need" ]; then targets+=(--bin "$need"); else targets+=(--example "$need"); fi
            files+=("target/debug/$path")
        fi
    done
    if [ "${#targets[@]}" -gt 0 ]; then
        build "${targets[@]}"
        cp --remove-destination "${files[@]}" target/ci
    fi
}
