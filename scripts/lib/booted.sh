# shellcheck shell=bash
# Systems booted with systemd-nspawn. Each has a cgroup of its own in every hierarchy and is known by
# that group's name: what runs in it is the system, whoever started it.
#
# Some of this runs in traps, where a bare return would give the status from before the trap.

# shellcheck disable=SC2034 # for who sources this
readonly NSPAWN=(systemd-nspawn --quiet --boot --register=no --keep-unit --bind=/dev/net/tun --capability=all
    --resolv-conf=off --console=pipe)

# hierarchies: where they are mounted; it is one with cgroup v2.
hierarchies() {
    local path type
    while read -r _ path type _; do
        case $type in cgroup | cgroup2) echo "$path" ;; esac
    done </proc/self/mounts
}

# boot_system GROUP LOG COMMAND...: COMMAND ends in systemd-nspawn. From its return on, the system
# lives as long as anything is in its group.
boot_system() {
    local group=$1 log=$2
    shift 2
    (
        join_group "$group"
        exec "$@"
    ) </dev/null >"$log" 2>&1 &
    while [ -z "$(group_processes "$group")" ] && kill -0 $! 2>/dev/null; do sleep 0.01; done
}

# Two booted systems that share a cgroup would share their unit tree.
join_group() {
    local hierarchy group file
    while read -r hierarchy; do
        group=$hierarchy/$1
        mkdir "$group" 2>/dev/null || [ -d "$group" ] || continue
        for file in cpuset.cpus cpuset.mems; do
            if [ -f "$group/$file" ] && [ -f "$hierarchy/$file" ]; then cat "$hierarchy/$file" >"$group/$file"; fi
        done
        echo "$BASHPID" >"$group/cgroup.procs"
    done < <(hierarchies)
}

# group_processes GROUP: what runs in it and below. It is the same in every hierarchy.
group_processes() {
    local hierarchy
    while read -r hierarchy; do
        if [ -d "$hierarchy/$1" ]; then
            find "$hierarchy/$1" -name cgroup.procs -exec cat {} + 2>/dev/null || true
            return 0
        fi
    done < <(hierarchies)
}

# group_lives GROUP: looks twice, for one look can miss a process that just moves to a group below.
group_lives() {
    [ -n "$(group_processes "$1")" ] || [ -n "$(group_processes "$1")" ]
}

remove_group() {
    local hierarchy
    while read -r hierarchy; do
        if [ -d "$hierarchy/$1" ]; then find "$hierarchy/$1" -depth -type d -exec rmdir {} + 2>/dev/null || true; fi
    done < <(hierarchies)
}

# leader_of GROUP: the system's first process, which is number 1 in it; nothing when there is none.
leader_of() {
    local processes
    processes=$(group_processes "$1" | sed 's,.*,/proc/&/status,')
    # shellcheck disable=SC2086 # a list of paths
    if [ -n "$processes" ]; then
        grep -lE $'^NSpid:\t[0-9]+\t1$' $processes 2>/dev/null | sed -n '1s/[^0-9]//gp' || true
    fi
}

# enter_booted LEADER COMMAND...
enter_booted() {
    local leader=$1
    shift
    nsenter --target "$leader" --mount --uts --ipc --net --pid --cgroup --root --wd="/proc/$leader/root" "$@"
}

# wait_until_booted GROUP LOG: returns when the system has started its services, as well as it could.
wait_until_booted() {
    local state=none leader deadline=$((SECONDS + 300))
    while [ $SECONDS -lt $deadline ] && group_lives "$1"; do
        leader=$(leader_of "$1")
        # It waits by itself as soon as systemd answers.
        if [ -n "$leader" ]; then state=$(enter_booted "$leader" systemctl is-system-running --wait 2>/dev/null) || true; fi
        case $state in
        running | degraded) return 0 ;;
        esac
        sleep 0.1
    done
    tail -n 15 "$2"
    fail "the system did not boot: $state" "less $2"
}

# open_cgroups LEADER: with cgroup v1, systemd-nspawn makes the hierarchies read-only; libvirt on
# a real host can make its groups in them. These are the system's own groups, see join_group.
open_cgroups() {
    local type path options
    while read -r _ path type options _; do
        if [ "$type" = cgroup ] && [[ $options == ro,* ]]; then
            enter_booted "$1" mount -o remount,bind,rw "$path"
        fi
    done < <(enter_booted "$1" cat /proc/mounts)
}

# end_system GROUP: ends all of it at once, as a power loss does.
end_system() {
    local processes leader
    leader=$(leader_of "$1")
    if [ -n "$leader" ]; then kill -KILL "$leader" 2>/dev/null || true; fi
    thaw_group "$1" # else its launcher could not end
    # The launcher ends by itself and cleans up, unless it hangs.
    for _ in $(seq 100); do
        processes=$(group_processes "$1")
        if [ -z "$processes" ]; then break; fi
        sleep 0.1
    done
    # shellcheck disable=SC2086 # a list of numbers
    if [ -n "$processes" ]; then kill -KILL $processes 2>/dev/null || true; fi
    remove_group "$1"
}

# freezer_of GROUP: the directory whose cgroup.freeze stops all of it. Only cgroup v2 has that; it is
# mounted beside v1 as well.
freezer_of() {
    local hierarchy
    while read -r hierarchy; do
        if [ -f "$hierarchy/$1/cgroup.freeze" ]; then
            echo "$hierarchy/$1"
            return 0
        fi
    done < <(hierarchies)
}

frozen() {
    local group
    group=$(freezer_of "$1")
    [ -n "$group" ] && [ "$(cat "$group/cgroup.freeze")" = 1 ]
}

# freeze_group GROUP: returns when nothing in it runs any more.
freeze_group() {
    local group
    group=$(freezer_of "$1")
    [ -n "$group" ] || fail "no cgroup v2 hierarchy is mounted, and only that can freeze" "mount | grep cgroup2"
    echo 1 >"$group/cgroup.freeze"
    until grep -qx 'frozen 1' "$group/cgroup.events"; do sleep 0.05; done
}

thaw_group() {
    local group
    group=$(freezer_of "$1")
    if [ -n "$group" ]; then echo 0 >"$group/cgroup.freeze"; fi
}
