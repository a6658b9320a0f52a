# shellcheck shell=bash
# Runs the steps of a script and reports their progress and failures.

# A step's function runs in a subshell, with its output in a log. It reports its result through files in
# STEP_DIR: `summarise TEXT` sets the line that is shown, and `fail CAUSE NEXT` reports a failure.
# Exported, so that a script started by a step can report its result in the same way.
export STEP_DIR=${STEP_DIR:-}

summarise() {
    echo "$*" >"$STEP_DIR/summary"
}

# fail CAUSE NEXT: ends the step (or the script, outside a step) with a cause and a next command.
fail() {
    if [ -n "$STEP_DIR" ]; then
        printf '%s\n' "$1" >"$STEP_DIR/cause"
        printf '%s\n' "$2" >"$STEP_DIR/next"
    else
        printf 'error: %s\nnext:  %s\n' "$1" "$2" >&2
    fi
    exit 1
}

# step LABEL TITLE LOG FUNCTION [ARGS...]: runs FUNCTION and prints one line about it.
step() {
    local label=$1 title=$2 log=$3 pid status=0 started=$SECONDS
    shift 3
    mkdir -p "$(dirname "$log")"
    STEP_DIR=$(mktemp -d)
    : >"$STEP_DIR/summary"
    # Use a separate process group, so that an interrupt reaches every process that the step started.
    set -m
    ("$@") </dev/null >"$log" 2>&1 &
    pid=$!
    set +m
    trap 'kill -TERM -- "-$pid" 2>/dev/null; exit 130' INT TERM HUP
    show_progress "$pid" "$label $title"
    wait "$pid" || status=$?
    trap - INT TERM HUP
    if [ "$status" -eq 0 ]; then
        step_line "$label" "$title" "$(cat "$STEP_DIR/summary")" "$((SECONDS - started)) s"
    else
        step_line "$label" "$title" "FAILED" "$((SECONDS - started)) s"
        show_failure "$status" "$log"
    fi
    rm -rf "$STEP_DIR"
    STEP_DIR=
    return "$status"
}

step_line() {
    printf '%s %-18s %-52s %s\n' "$1" "$2" "$3" "$4"
}

# Shows a spinner while PID runs, only on a terminal and only after two seconds.
show_progress() {
    local pid=$1 text=$2 started=$SECONDS frames='|/-=' i=0
    [ -t 1 ] || return 0
    while kill -0 "$pid" 2>/dev/null; do
        if [ $((SECONDS - started)) -ge 2 ]; then
            printf '\r%s  %s %s s ' "$text" "${frames:i++%4:1}" $((SECONDS - started))
        fi
        sleep 0.2
    done
    printf '\r\033[K'
}

show_failure() {
    local status=$1 log=$2 cause next
    cause=$(cat "$STEP_DIR/cause" 2>/dev/null) || cause="a command exited with status $status"
    next=$(cat "$STEP_DIR/next" 2>/dev/null) || next="less $log"
    {
        printf '      cause: %s\n' "$cause"
        tail -n 12 "$log" | sed 's/^/      | /'
        printf '      log:   %s\n      next:  %s\n' "$log" "$next"
    } >&2
}
