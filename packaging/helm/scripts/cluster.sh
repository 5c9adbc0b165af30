# The steps that the Jobs share. Each step can be interrupted and repeated.
# This release has the nodes from FIRST to FIRST + REPLICAS - 1, and PEER is the template of their addresses.
set -euf
# The first process of a container has no default action for this signal.
trap 'exit 143' TERM

refuse() {
    echo "error: $1; nothing was changed" >&2
    echo "  next: $2" >&2
    exit 1
}

as_root() {
    quorate --user root --password-file "$ROOT_PASSWORD" "$@" --timeout-ms 1m
}

# Sets `login` to 0 if this Job's user can log in, and to 5 if no node runs or the founders have not met yet.
# A founded node also answers without a majority.
try_login() {
    login=0
    quorate keyspace list --timeout-ms 15s >/dev/null || login=$?
}

# `add_user NAME GRANT...` adds a user who logs in with a certificate, and has a role of the same name.
add_user() {
    as_root role grant "$@"
    # The user exists after an interruption, or if another Job was faster.
    as_root user add "$1" --role "$1" --certificate "http=$1" 2>/dev/null ||
        as_root user set "$1" --role "$1" --certificate "http=$1"
}

# Needs the password of `root` only if `try_login` has failed.
add_missing_users() {
    [ "$login" -ne 0 ] || return 0
    echo "the Jobs have no users yet, so root adds them"
    add_user helm-backup backup
    add_user helm-monitor monitor
    # A grant needs its keyspace, which an operator may have created with another contract.
    as_root keyspace show helm-test >/dev/null 2>&1 || as_root keyspace create helm-test
    add_user helm-test read,write --keyspace helm-test --prefix quorate-verify/
    # This Job has the last user's certificate, so its login shows that all users exist.
    add_user helm-operator monitor,operate
}

# `find_node NUMBER` sets `address` and `membership` from the list in `nodes`, and `own_address` from PEER.
find_node() {
    row=$(printf '%s\n' "$nodes" | sed -En "s/^ *$1 .* ([^ ]+:[0-9]+) +([a-z]+) *$/\1 \2/p")
    address=${row% *} membership=${row#* } own_address=${PEER%%\{node\}*}$1${PEER#*\{node\}}
}

# Invites this release's missing nodes, and renews their invitations, which expire after an hour.
invite_nodes() {
    nodes=$(quorate node list --timeout-ms 30s)
    missing='' side=''
    [ "$FIRST" -eq 0 ] || side=--standby
    for node in $(seq "$FIRST" $((FIRST + REPLICAS - 1))); do
        find_node "$node"
        [ "$node" -lt "$FOUNDERS" ] || [ "${address:-$own_address}" = "$own_address" ] ||
            refuse "node $node is already at $address" "change replicas or standby.firstNode, to share no number"
        # A switch or a promotion changes the side of a release, so the members decide.
        case $membership in
        '' | invited) missing="$missing $node" ;;
        standby | demoted) side=--standby ;;
        voter) side='' ;;
        esac
    done
    for node in $missing; do
        find_node "$node"
        quorate node add "$node" --peer "$own_address" $side --timeout-ms 30s >/dev/null
    done
}
