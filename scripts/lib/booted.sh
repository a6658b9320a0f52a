# shellcheck shell=bash
# Containers booted with systemd-nspawn. Each container has its own cgroup in every hierarchy and is identified
# by the cgroup's name. Every process in that cgroup belongs to the container, regardless of its parent.
#
# Some of this runs in traps, where a bare return would give the status from before the trap.

# shellcheck disable=SC2034 # used by the scripts that source this file
readonly NSPAWN=(systemd-nspawn --quiet --boot --register=no --keep-unit --bind=/dev/net/tun --capability=all
    --resolv-conf=off --console=pipe --system-call-filter=pidfd_getfd)

# hierarchies: prints the mount point of each cgroup hierarchy. cgroup v2 has only one.
hierarchies() {
    local path type
    while read -r _ path type _; do
        case $type in cgroup | cgroup2) echo "$path" ;; esac
    done </proc/self/mounts
}

# boot_container GROUP LOG COMMAND...: COMMAND must eventually run systemd-nspawn. After this function returns, the
# container is running for as long as its cgroup contains a process.
boot_container() {
    local group=$1 log=$2
    shift 2
    (
        join_group "$group"
        exec "$@"
    ) </dev/null >"$log" 2>&1 &
    while [ -z "$(group_processes "$group")" ] && kill -0 $! 2>/dev/null; do sleep 0.01; done
}

# Moves this shell into the cgroup. Two containers in one cgroup would share their systemd unit tree.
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

# group_processes GROUP: prints the PIDs in the cgroup and its descendants. All hierarchies give the same list.
group_processes() {
    local hierarchy
    while read -r hierarchy; do
        if [ -d "$hierarchy/$1" ]; then
            find "$hierarchy/$1" -name cgroup.procs -exec cat {} + 2>/dev/null || true
            return 0
        fi
    done < <(hierarchies)
}

# group_has_processes GROUP: checks twice, because one scan can miss a process that is moving to a child cgroup.
group_has_processes() {
    [ -n "$(group_processes "$1")" ] || [ -n "$(group_processes "$1")" ]
}

remove_group() {
    local hierarchy
    while read -r hierarchy; do
        if [ -d "$hierarchy/$1" ]; then find "$hierarchy/$1" -depth -type d -exec rmdir {} + 2>/dev/null || true; fi
    done < <(hierarchies)
}

# init_pid_of GROUP: prints the host PID of the container's PID 1, or nothing if there is none.
init_pid_of() {
    local processes
    processes=$(group_processes "$1" | sed 's,.*,/proc/&/status,')
    # shellcheck disable=SC2086 # a list of paths
    if [ -n "$processes" ]; then
        grep -lE $'^NSpid:\t[0-9]+\t1$' $processes 2>/dev/null | sed -n '1s/[^0-9]//gp' || true
    fi
}

# enter_container LEADER COMMAND...
enter_container() {
    local leader=$1
    shift
    nsenter --target "$leader" --mount --uts --ipc --net --pid --cgroup --root --wd="/proc/$leader/root" "$@"
}

# wait_until_booted GROUP LOG: waits until systemd has finished starting, even if some units failed.
wait_until_booted() {
    local state=none leader deadline=$((SECONDS + 300))
    while [ $SECONDS -lt $deadline ] && group_has_processes "$1"; do
        leader=$(init_pid_of "$1")
        # Once systemd responds, --wait blocks until startup has finished.
        if [ -n "$leader" ]; then state=$(enter_container "$leader" systemctl is-system-running --wait 2>/dev/null) || true; fi
        case $state in
        running | degraded) return 0 ;;
        esac
        sleep 0.1
    done
    tail -n 15 "$2"
    fail "the system did not boot: $state" "less $2"
}

# remount_cgroups_writable LEADER: with cgroup v1, systemd-nspawn mounts the hierarchies read-only, but libvirt creates
# cgroups in them, as on a real host. Only the container's own cgroups become writable; see join_group.
remount_cgroups_writable() {
    local type path options
    while read -r _ path type options _; do
        if [ "$type" = cgroup ] && [[ $options == ro,* ]]; then
            enter_container "$1" mount -o remount,bind,rw "$path"
        fi
    done < <(enter_container "$1" cat /proc/mounts)
}

# kill_container GROUP: kills the container immediately, like a power loss.
kill_container() {
    local processes leader
    leader=$(init_pid_of "$1")
    if [ -n "$leader" ]; then kill -KILL "$leader" 2>/dev/null || true; fi
    thaw_group "$1" # a frozen launcher cannot exit
    # The launcher normally cleans up and exits. Kill it if it hangs.
    for _ in $(seq 100); do
        processes=$(group_processes "$1")
        if [ -z "$processes" ]; then break; fi
        sleep 0.1
    done
    # shellcheck disable=SC2086 # a list of PIDs
    if [ -n "$processes" ]; then kill -KILL $processes 2>/dev/null || true; fi
    remove_group "$1"
}

# freezer_of GROUP: prints the directory whose cgroup.freeze freezes the container. Only cgroup v2 has this
# file; hosts with v1 also mount a v2 hierarchy.
freezer_of() {
    local hierarchy
    while read -r hierarchy; do
        if [ -f "$hierarchy/$1/cgroup.freeze" ]; then
            echo "$hierarchy/$1"
            return 0
        fi
    done < <(hierarchies)
}

is_frozen() {
    local group
    group=$(freezer_of "$1")
    [ -n "$group" ] && [ "$(cat "$group/cgroup.freeze")" = 1 ]
}

# freeze_group GROUP: returns when all processes are frozen.
freeze_group() {
    local group
    group=$(freezer_of "$1")
    [ -n "$group" ] || fail "freezing requires cgroup v2, which is not mounted" "mount | grep cgroup2"
    echo 1 >"$group/cgroup.freeze"
    until grep -qx 'frozen 1' "$group/cgroup.events"; do sleep 0.05; done
}

thaw_group() {
    local group
    group=$(freezer_of "$1")
    if [ -n "$group" ]; then echo 0 >"$group/cgroup.freeze"; fi
}
