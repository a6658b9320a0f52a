#!/bin/sh
# Waits until Ceph can do without some daemons. Otherwise prints Ceph's answer, and fails.
#
#   ceph_may_stop.sh SECONDS COMMAND DAEMON...
#
# COMMAND runs Ceph's CLI, and is detected if it is empty. A DAEMON is osd.ID, mon.ID or mds.ID.
set -uf
deadline=$(($(date +%s) + $1))
ceph=$2
shift 2
fallback=
if [ -z "$ceph" ]; then
    ceph=ceph
    # The host's own client can be too old for the keys of a cluster that cephadm manages.
    if command -v cephadm >/dev/null; then
        fallback='cephadm shell -- ceph'
        if systemctl list-units --plain --no-legend --full 'ceph-*@*' 2>/dev/null | grep -qE '^ceph-[0-9a-f-]{36}@'; then
            ceph=$fallback fallback=ceph
        fi
    fi
fi

# Ceph must judge all daemons of a type together, because they stop together.
may_stop() {
    for type in mon mds osd; do
        ids=$(printf '%s\n' "$@" | sed -n "s/^$type\.//p")
        [ -n "$ids" ] || continue
        # shellcheck disable=SC2086 # both are lists of words
        answer=$(timeout 60 $ceph "$type" ok-to-stop $ids 2>&1 >/dev/null </dev/null) || return
    done
}

while :; do
    may_stop "$@" && exit
    case $? in
    # EAGAIN, EBUSY and timeouts can end by themselves, unlike a missing key or program.
    11 | 16 | 110 | 124) ;;
    *)
        if [ -n "$fallback" ]; then
            ceph=$fallback fallback=
            continue
        fi
        echo "cannot ask Ceph whether $* may stop: $answer." \
            "Set blixard_ceph_admin_host to a host on which '$ceph status' works as root," \
            "or blixard_ceph_command to a client that can read the cluster's keys, and run the playbook again"
        exit 2
        ;;
    esac
    if [ "$(date +%s)" -ge "$deadline" ]; then
        echo "Ceph does not allow $* to stop: ${answer:-no answer}." \
            "Run the playbook again when '$ceph status' shows that Ceph has recovered." \
            "If Ceph has no redundancy, stop the VMs on its pools, and set blixard_wait_for_ceph=false"
        exit 1
    fi
    sleep 5
done
