# shellcheck shell=bash
# The legs of a test run: one line of its closing table each, and tests that get a second chance.

readonly UNSTEADY_MAX=8 # more failures than that are no accident of a busy machine

LEG_STATUS=0
LEGS=()     # "RESULT SECONDS NAME" of each leg that ran
UNSTEADY=() # the tests that passed only at their second try

# leg NAME COMMAND...: runs it and keeps its result for the table. A failure is in LEG_STATUS and
# does not end this script: the other legs still run.
leg() {
    local name=$1 started=$SECONDS status=0
    shift
    printf '\n== %s\n' "$name"
    "$@" </dev/null || status=$?
    if [ "$status" -eq 0 ]; then
        LEGS+=("passed $((SECONDS - started)) $name")
    else
        LEGS+=("FAILED $((SECONDS - started)) $name")
    fi
    LEG_STATUS=$status
}

# suite VENV NAME ARGUMENT...: pytest, which remembers what failed under NAME. What is selected by
# name need not be in each suite.
suite() {
    local venv=$1 memory=$PWD/.cache/pytest/$2 status=0
    shift 2
    rm -rf "$memory"
    "$venv/bin/pytest" -q --durations=40 -o "cache_dir=$memory" "$@" || status=$?
    if [ "$status" -eq 5 ] && [ -n "$SELECTED" ]; then status=0; fi
    echo "$status" >"$memory.status"
    return "$status"
}

# once_more VENV NAME LEG: few tests that failed beside everything else run again, alone. Where all
# of them pass, LEG is unsteady, with their names in the output, and not failed.
once_more() {
    local venv=$1 memory=$PWD/.cache/pytest/$2 name=$3 failed tests index
    # 1: tests failed, and nothing else went wrong.
    if [ "$(cat "$memory.status" 2>/dev/null)" != 1 ]; then return; fi
    mapfile -t tests < <("$venv/bin/python" -c 'import json, sys; print(*json.load(open(sys.argv[1])), sep="\n")' "$memory/v/cache/lastfailed")
    failed=${#tests[@]}
    if [ "$failed" -gt "$UNSTEADY_MAX" ]; then return; fi
    leg "again, alone: $failed of $name" "$venv/bin/pytest" -o "cache_dir=$memory" -m 'long or not long' --last-failed --last-failed-no-failures none -v
    if [ "$LEG_STATUS" -ne 0 ]; then return; fi
    UNSTEADY+=("${tests[@]}")
    for index in "${!LEGS[@]}"; do
        if [[ ${LEGS[index]} == "FAILED "*" $name" ]]; then LEGS[index]=${LEGS[index]/FAILED/unsteady}; fi
    done
}

# show_failed LOG...: the end of what each failed leg wrote, once more. Whoever keeps only the end of
# a run's output then has the reason too.
show_failed() {
    local line result name
    for line in "${LEGS[@]}"; do
        read -r result _ name <<<"$line"
        if [ "$result" != FAILED ] || [ $# -eq 0 ]; then continue; fi
        awk -v head="== $name" 'FNR == 1 || /^== / { within = $0 == head } within' "$@" | tail -n 60 | cut -c1-300
    done
}

show_legs() {
    local line result seconds name passed=0 failed=0
    printf '\n%-8s %8s  %s\n' result seconds leg
    for line in "${LEGS[@]}"; do
        read -r result seconds name <<<"$line"
        printf '%-8s %8s  %s\n' "$result" "$seconds" "$name"
        if [ "$result" = FAILED ]; then failed=$((failed + 1)); else passed=$((passed + 1)); fi
    done
    if [ "${#UNSTEADY[@]}" -gt 0 ]; then
        printf '\n%s only at a second try, to be mended:\n' "${#UNSTEADY[@]}"
        printf '  %s\n' "${UNSTEADY[@]}"
    fi
    printf '\n%s passed, %s failed\n' "$passed" "$failed"
    [ "$failed" -eq 0 ]
}
