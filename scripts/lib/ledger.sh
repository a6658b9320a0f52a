# shellcheck shell=bash
# The ledger has one "KIND VALUE" line for each resource that a script created, so that it can be removed later.
# A line is written just before or after the resource is created, and only if LEDGER is set.
LEDGER=${LEDGER:-}

note() {
    if [ -z "$LEDGER" ] || noted "$@"; then return; fi
    mkdir -p "$(dirname "$LEDGER")"
    echo "$*" >>"$LEDGER"
}

# noted KIND VALUE: succeeds if the ledger contains this line.
noted() {
    [ -n "$LEDGER" ] && [ -f "$LEDGER" ] && grep -qxF -- "$*" "$LEDGER"
}

# noted_all KIND: the values of all lines of this kind, in the order they were written.
noted_all() {
    [ -f "$LEDGER" ] || return 0
    sed -n "s/^$1 //p" "$LEDGER"
}

forget_all() {
    [ -f "$LEDGER" ] || return 0
    sed -i "/^$1 /d" "$LEDGER"
}
