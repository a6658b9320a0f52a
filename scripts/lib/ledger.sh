# shellcheck shell=bash
# The ledger has one "KIND VALUE" line for each resource that a script created, so that it can be removed later.
# A line is written just before or after the resource is created, and only if LEDGER is set.
LEDGER=${LEDGER:-}

# ledger_add KIND VALUE: appends the line unless the ledger already has it.
ledger_add() {
    if [ -z "$LEDGER" ] || ledger_has "$@"; then return; fi
    mkdir -p "$(dirname "$LEDGER")"
    echo "$*" >>"$LEDGER"
}

# ledger_has KIND VALUE: succeeds if the ledger contains this line.
ledger_has() {
    [ -n "$LEDGER" ] && [ -f "$LEDGER" ] && grep -qxF -- "$*" "$LEDGER"
}

# ledger_values KIND: prints the values of all lines of this kind, in the order they were written.
ledger_values() {
    [ -f "$LEDGER" ] || return 0
    sed -n "s/^$1 //p" "$LEDGER"
}

ledger_remove_all() {
    [ -f "$LEDGER" ] || return 0
    sed -i "/^$1 /d" "$LEDGER"
}
