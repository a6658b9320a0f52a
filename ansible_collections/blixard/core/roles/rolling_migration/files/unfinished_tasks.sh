#!/bin/sh
# Usage: unfinished_tasks.sh RECORD SECONDS
# Prints the processes that the recorded tasks have left running, after waiting up to SECONDS for
# them to end. The record holds the value of BLIXARD_TASKS in the environment of those processes.
[ -s "$1" ] || exit 0
tasks=$(cat "$1")
deadline=$(($(date +%s) + $2))
while :; do
    processes=$(grep -lsxzF "BLIXARD_TASKS=$tasks" /proc/[0-9]*/environ | while read -r file; do
        process=${file%/environ}
        name=$(cat "$process/comm" 2>/dev/null) && printf ', %s (%s)' "$name" "${process#/proc/}"
    done)
    [ -n "$processes" ] || exit 0
    [ "$(date +%s)" -lt "$deadline" ] || break
    sleep 2
done
echo "${tasks% *}: ${processes#, }"
