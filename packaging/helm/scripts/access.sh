# Applies the value `access`. ACCESS has a command on each line, with tabs between its arguments, and UNDO has their
# inverses. The keyspace LEDGER keeps the inverses, so a later run takes back what the values no longer have.
if [ -z "$ACCESS" ]; then
    keyspaces=$(quorate keyspace list --json --timeout-ms 1m)
    echo "$keyspaces" | grep -qF "\"$LEDGER\"" || exit 0
fi
add_keyspace "$LEDGER"
tab=$(printf '\t')

# Other users may be able to write the ledger, so its lines can only take rights away.
undo() {
    case "$1 ${2:-}" in "issuer remove" | "role unbind" | "role revoke") ;; *) return 0 ;; esac
    for word; do
        case $word in
        --issuer=* | --claim=* | --all-keyspaces | --keyspace=* | --key=* | --*prefix=*) ;;
        --stream=* | --group=* | --transaction=* | --channel=*) ;;
        -*) return 0 ;;
        esac
    done
    # An operator or an interrupted run may have removed it already.
    as_root "$@" 2>/tmp/reason || grep -q INVALID_ARGUMENT /tmp/reason || { cat /tmp/reason >&2 && return 1; }
}

apply() {
    [ "$1" != issuer ] || printenv "ISSUER_FILE_$(echo "$3" | tr - _)" >/tmp/issuer-file
    code=0
    as_root "$@" 2>/tmp/reason || code=$?
    grep -q KEYSPACE_NOT_FOUND /tmp/reason || { cat /tmp/reason >&2 && return "$code"; }
    # An installation precedes its keyspaces. A mistyped name is taken back when the values are corrected.
    as_root "$@" --before-creation && echo "this grant waits for its keyspace, which does not exist yet"
}

# `each FUNCTION FILE` calls the function with the arguments of each line. A failed line does not stop the other lines.
each() {
    failed=0
    while IFS= read -r line; do
        [ -z "$line" ] || (IFS=$tab && "$1" $line </dev/null) || failed=1
    done <"$2"
    return "$failed"
}

# Exit code 3 means that the key does not exist.
as_root get undo --keyspace "$LEDGER" >/tmp/recorded 2>/tmp/reason || [ $? -eq 3 ] ||
    refuse "root cannot apply \`access\`: $(sed -n 's/^error: //p' /tmp/reason)" \
        "put the current password of root into the Secret of rootPasswordSecret, and upgrade again"
printf '%s\n' "$UNDO" >/tmp/declared
grep -Fvxf /tmp/declared /tmp/recorded >/tmp/outdated || [ $? -eq 1 ]
each undo /tmp/outdated
if [ -z "$ACCESS" ]; then
    exec quorate keyspace delete "$LEDGER" --yes --timeout-ms 1m
fi
# The ledger comes first, so that an interruption leaves no right unrecorded.
as_root put undo "$UNDO" --keyspace "$LEDGER"
printf '%s\n' "$ACCESS" >/tmp/commands
each apply /tmp/commands
