# shellcheck shell=bash
# The legs of a test run, each of which is one line of the closing table, and the retry of failed tests.

readonly RETRIES_MAX=8 # a busy machine does not explain more failures than this
# A failure of these tests may be a rare safety violation, which a retry would hide.
readonly NEVER_RETRIED='^tests/(consensus|system/(sim|linearizable|conformance))/'

LEG_STATUS=0
PYTEST_OPTIONS=() # for every suite and retry
PYTEST_WRAPPER=() # the command through which a suite starts pytest
LEGS=()  # "RESULT SECONDS CPU-SECONDS NAME" of each leg that ran
FLAKY=() # the tests that passed only when they were retried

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

# suite VENV NAME ARGUMENT...: runs pytest, and records the failed tests under NAME. A suite may be
# empty if the caller selected tests.
suite() {
    local venv=$1 cache=$PWD/.cache/pytest/$2 status=0
    shift 2
    rm -rf "$cache"
    "${PYTEST_WRAPPER[@]}" "$venv/bin/pytest" -q "${PYTEST_OPTIONS[@]}" -o "cache_dir=$cache" "$@" || status=$?
    if [ "$status" -eq 5 ] && [ -n "$SELECTED" ]; then status=0; fi
    echo "$status" >"$cache.status"
    return "$status"
}

# retry_failed VENV NAME LEG: runs a few failed tests again, without other load. If they all pass,
# LEG is flaky instead of failed, and the closing table names the tests.
retry_failed() {
    local venv=$1 cache=$PWD/.cache/pytest/$2 name=$3 failed tests test index
    # Status 1 means that tests failed, and that nothing else went wrong.
    if [ "$(cat "$cache.status" 2>/dev/null)" != 1 ]; then return; fi
    mapfile -t tests < <("$venv/bin/python" -c 'import json, sys; print(*json.load(open(sys.argv[1])), sep="\n")' "$cache/v/cache/lastfailed")
    failed=${#tests[@]}
    if [ "$failed" -gt "$RETRIES_MAX" ]; then return; fi
    for test in "${tests[@]}"; do
        if [[ $test =~ $NEVER_RETRIED ]]; then return; fi
    done
    leg "retry of $failed of $name" "$venv/bin/pytest" "${PYTEST_OPTIONS[@]}" -o "cache_dir=$cache" -m 'long or not long' --last-failed --last-failed-no-failures none -v
    if [ "$LEG_STATUS" -ne 0 ]; then return; fi
    FLAKY+=("${tests[@]}")
    for index in "${!LEGS[@]}"; do
        if [[ ${LEGS[index]} == "FAILED "*" $name" ]]; then LEGS[index]=${LEGS[index]/FAILED/flaky}; fi
    done
}

# show_failed LOG...: repeats the end of each failed or flaky leg's output, without the list of slow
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
    if [ "${#FLAKY[@]}" -gt 0 ]; then
        printf '\n%s passed only when retried; find the cause:\n' "${#FLAKY[@]}"
        printf '  %s\n' "${FLAKY[@]}"
    fi
    printf '\n%s passed, %s failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ]
}
