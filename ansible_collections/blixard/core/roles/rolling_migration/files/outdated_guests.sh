#!/bin/sh
# Prints the UUID of each guest whose QEMU program has been replaced since the guest started. The daemon applies
# the same rule for the problem qemu_outdated, but its report follows an upgrade only after some seconds.
#   outdated_guests.sh DIRECTORY    the directory with libvirt's pid files
for pid_file in "$1"/*.pid; do
    arguments=$({ tr '\0' '\n' <"/proc/$(cat "$pid_file")/cmdline"; } 2>/dev/null) || continue
    program=$(printf '%s\n' "$arguments" | sed -n 1p)
    if [ -f "$program" ] && [ -n "$(find -H "$program" -newercm "$pid_file" ! -newerct now)" ]; then
        printf '%s\n' "$arguments" | sed -n '/^-uuid$/{n;p}'
    fi
done
