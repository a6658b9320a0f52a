# shellcheck shell=bash
# The legs of a test run, each of which is one line of the closing table.

LEG_STATUS=0
PYTEST_OPTIONS=() # for every suite
PYTEST_WRAPPER=() # the command through which a suite starts pytest
LEGS=()           # "RESULT SECONDS CPU-SECONDS NAME" of each leg that ran

# leg NAME COMMAND...: runs the command and records its result. A failure sets LEG_STATUS and does
# not end the script, so the other legs still run.
leg() {
    local name=$1 started=$SECONDS status=0 result=passed ticks
    shift
    printf '\n== %s\n' "$name"
    read_child_ticks
    ticks=$CHILD_TICKS
    "$@" </dev/null || status=$?
    read_child_ticks
    if [ "$status" -ne 0 ]; then result=FAILED; fi
    LEGS+=("$result $((SECONDS - started)) $(((CHILD_TICKS - ticks) / $(getconf CLK_TCK))) $name")
    # shellcheck disable=SC2034 # read by the scripts that source this file
    LEG_STATUS=$status
}

# Sets CHILD_TICKS to the processor time of this shell's finished children. Guests are not included,
# because libvirtd starts them.
read_child_ticks() {
    local stat fields
    read -r stat <"/proc/$BASHPID/stat"
    read -ra fields <<<"${stat##*) }"
    CHILD_TICKS=$((fields[13] + fields[14]))
}

# suite VENV ARGUMENT...: runs pytest. A suite may be empty if the caller selected tests.
suite() {
    local venv=$1 status=0
    shift
    "${PYTEST_WRAPPER[@]}" "$venv/bin/pytest" -q "${PYTEST_OPTIONS[@]}" "$@" || status=$?
    if [ "$status" -eq 5 ] && [ -n "$SELECTED" ]; then status=0; fi
    return "$status"
}

# show_failed LOG...: repeats the end of each failed leg's output, without the list of slow
# tests, for CI systems that keep only the end of a run's output.
show_failed() {
    local line result name
    for line in "${LEGS[@]}"; do
        read -r result _ _ name <<<"$line"
        if [ "$result" = passed ] || [ $# -eq 0 ]; then continue; fi
        awk -v head="== $name" 'FNR == 1 || /^== / { within = $0 == head } within && !/^[0-9.]+s (cpu|call|setup|teardown) /' "$@" |
            tail -n 60 | cut -c1-300
    done
}

show_legs() {
    local line result seconds cpu name passed=0 failed=0
    printf '\n%-8s %8s %8s  %s\n' result seconds cpu leg
    for line in "${LEGS[@]}"; do
        read -r result seconds cpu name <<<"$line"
        printf '%-8s %8s %8s  %s\n' "$result" "$seconds" "$cpu" "$name"
        if [ "$result" = FAILED ]; then failed=$((failed + 1)); else passed=$((passed + 1)); fi
    done
    printf '\n%s passed, %s failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ]
}
