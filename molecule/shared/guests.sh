#!/bin/sh
# Prints this host's running guests as YAML. Waits for each guest's next heartbeat to prove that it is alive.
set -eu
export LIBVIRT_DEFAULT_URI=qemu:///system
for name in $(virsh list --name --state-running); do
    console=$(virsh dumpxml "$name" | sed -n "s/.*<log file='\([^']*\)'.*/\1/p" | head -n 1)
    # shellcheck disable=SC2016 # expanded by the shell that is started
    boot=$(timeout 300 sh -c 'tail -n 0 -F "$0" | grep -m 1 -aoE "ALIVE [0-9a-f-]{36}"' "$console")
    echo "$name: {host: $(uname -n), boot: ${boot#ALIVE }, qemu: $(cat "/run/libvirt/qemu/$name.pid")}"
done
