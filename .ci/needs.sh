# The tools that steps need, and their installation.

# Debian's packages for each need. The need is met if its command or its folder exists.
declare -A debian=(
    [c++]="g++"
    [cc]="gcc libc6-dev"
    [chromium]="chromium"
    [curl]="curl"
    [etcd]="etcd-server"
    [etcdctl]="etcd-client"
    [faketime]="faketime"
    [go]="golang-go"
    [ip]="iproute2"
    [java]="default-jre-headless"
    [javac]="default-jdk-headless"
    [jq]="jq"
    [kcat]="kcat"
    [mount]="mount"
    [mvn]="maven"
    [nginx]="nginx"
    [npm]="npm"
    [openssl]="openssl"
    [prometheus]="prometheus"
    [prometheus-alertmanager]="prometheus-alertmanager"
    [redis-cli]="redis-tools"
    [redis-server]="redis-server"
    [sidekiq]="ruby-sidekiq"
    [systemd-analyze]="systemd"
    [tclsh]="tcl"
    [tinyproxy]="tinyproxy-bin"
    [valgrind]="valgrind"
    [zstd]="zstd"
    [/usr/lib/postgresql]="postgresql"
    [/usr/share/doc/libnss-wrapper]="libnss-wrapper"
    [/usr/share/gocode/src/github.com/Shopify/sarama]="golang-github-shopify-sarama-dev"
    [/usr/share/gocode/src/go.etcd.io/etcd]="golang-etcd-server-dev"
    [/usr/share/gocode/src/gopkg.in/validator.v2]="golang-gopkg-validator.v2-dev"
)

# pip's arguments for each need. The packages go into one virtual environment.
venv=$PWD/target/ci-venv/bin
declare -A pypi=(
    [gunicorn]="gunicorn==27.0.1"
    [httpx]="httpx==0.29.0"
    [kafka-libraries]="-r verify/process/kafka_clients/requirements.txt"
    [mypy]="mypy==2.5.0"
    [openapi-generator]="openapi-generator-cli==7.29.0"
    [opentelemetry]="opentelemetry-sdk==1.46.2 opentelemetry-proto==1.46.2"
    [playwright]="playwright==1.66.1"
    [pytest]="pytest==9.2.0"
    [python-client]="-e clients/python"
    [pyyaml]="pyyaml==6.0.5"
    [redis-py]="redis==8.2.1"
    [ruff]="ruff==0.17.9"
    [schemathesis]="schemathesis==4.32.5"
)

# conda-forge's package for each need whose name differs.
declare -A conda=([helm]=kubernetes-helm [kube-apiserver]=kubernetes-server [kubectl]=kubernetes-client)

is_installed() {
    [[ $1 = /* && -d $1 ]] || command -v "$1" >/dev/null
}

# `from_conda PROGRAM` installs a program of conda-forge, whose build from source would take minutes.
from_conda() {
    local verb=create
    [ ! -d target/tools/conda-meta ] || verb=install
    is_installed micromamba && micromamba "$verb" -y -q -p "$PWD/target/tools" -c conda-forge "$1"
}

# `at_least VERSION PACKAGE COMMAND...` installs conda-forge's package unless the command prints this version or a later
# one. Debian 12 has older versions of Go and Node.js than the clients need.
at_least() {
    local found
    found=$("${@:3}" 2>/dev/null || true)
    [[ $found =~ [0-9]+\.[0-9]+ ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort --version-sort --check=quiet && return
    from_conda "$2" || { echo "$3 $1 or newer is missing: install it, or micromamba" >&2 && return 1; }
    hash -r
}

# `from_npm FOLDER` installs the dependencies of a package.
from_npm() {
    (cd "$1" && npm install --no-package-lock --no-audit --no-fund --loglevel error)
}

# `from_debian PACKAGE...` installs any number of packages.
from_debian() {
    local sudo=()
    [ "$#" -gt 0 ] || return 0
    # A step has no terminal, so it cannot ask for a password.
    [ "$EUID" -eq 0 ] || sudo=(sudo --non-interactive)
    "${sudo[@]}" apt-get update -q || { echo "install these packages, or run 'sudo -v' first: $*" >&2 && return 1; }
    "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -q "$@"
}

# `provide NEED...` installs the missing tools. The runner provides the other needs.
provide() {
    local need packages=() requirements=() others=() words
    for need; do
        if [ -n "${debian[$need]:-}" ]; then
            read -ra words <<<"${debian[$need]}"
            is_installed "$need" || packages+=("${words[@]}")
        elif [ -n "${pypi[$need]:-}" ]; then
            read -ra words <<<"${pypi[$need]}"
            requirements+=("${words[@]}")
        else
            others+=("$need")
        fi
    done
    from_debian "${packages[@]}"
    if [ "${#requirements[@]}" -gt 0 ]; then
        [ -x "$venv/pip" ] || python3 -m venv "${venv%/bin}"
        "$venv/pip" install --quiet "${requirements[@]}"
    fi
    for need in "${others[@]}"; do
        case $need in
        actionlint | docker-compose | helm | kube-apiserver | kubectl | rclone | traefik)
            is_installed "$need" || from_conda "${conda[$need]:-$need}" ||
                { echo "$need is missing: install it, or micromamba" >&2 && return 1; }
            ;;
        cargo-deny) is_installed cargo-deny || from_conda cargo-deny || cargo install --locked --debug cargo-deny ;;
        console-packages) from_npm shell/console ;;
        go-client) at_least 1.27 go=1.27 go version ;;
        javascript-runtimes) from_npm verify/process/http_api/javascript_runtimes ;;
        redis-server-* | valkey-server-*)
            [ -d "target/$need" ] || micromamba create -y -q -p "$PWD/target/$need" -c conda-forge "${need%-*}=${need##*-}"
            ;;
        typescript-client)
            at_least 26.0 nodejs=26 node --version
            from_npm clients/typescript
            ;;
        markdown | new-seed) ;;
        *) declare -F "step_$need" >/dev/null || [ -d "target/$need" ] || .ci/download "$need" "target/$need" ;;
        esac
    done
}
