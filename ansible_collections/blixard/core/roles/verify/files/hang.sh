#!/bin/sh
# Suspends the daemon and the guard, so that only the watchdog can fence this host: hang.sh FILE SECONDS
# Appends the time to FILE for as long as the host runs. If no reset comes, both services continue after SECONDS.
set -eu

DROP_IN=/etc/systemd/system/blixardd.service.d/verify.conf

signal() {
    for unit in blixard-guard blixardd; do
        kill "-$1" "$(systemctl show --property=MainPID --value "$unit")"
    done
}

# The process ID of an inactive unit is 0, which kill would take for this process group.
systemctl is-active --quiet blixard-guard
systemctl is-active --quiet blixardd
trap 'signal CONT; rm -f "$DROP_IN"' EXIT
trap exit TERM

# A host that boots within its lease would keep the guest. This file delays the daemon's next start until the
# failover is over, and removes itself.
mkdir -p "${DROP_IN%/*}"
cat >"$DROP_IN" <<END
[Service]
ExecStartPre=-+/bin/rm -f $DROP_IN
ExecStartPre=-+/usr/bin/timeout $2 sh -c 'while [ \$\$(date +%%s) -lt $(($(date +%s) + $2)) ]; do sleep 1; done'
END
sync
end=$(($(date +%s) + $2))
# The first line precedes the signal, so that a slow start of the loop cannot shorten the measured delay.
guard=$(systemctl show --property=MainPID --value blixard-guard)
date +%s.%3N >"$1"
kill -STOP "$guard"
signal STOP
while now=$(date +%s.%3N) && [ "${now%.*}" -lt "$end" ]; do
    echo "$now" >>"$1"
    sync "$1"
    sleep 0.2
done
