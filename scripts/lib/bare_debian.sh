# shellcheck shell=bash
# A minimal Debian system, built once with debootstrap. Each run gets a fresh writable layer.
# Runs as root, in a private mount namespace.

CACHE=$(realpath -m "${CLEAN_CHECK_CACHE:-.cache/clean-check}")
readonly CACHE
readonly CHECKOUT=/srv/blixard # inside the bare system
readonly GROUP=clean-check-$$  # the booted system's cgroup
WORK=                          # this run's directory
CHROOT=                        # the PID of unshare, while it runs

# bare_debian RELEASE HOST: builds the system for the host kind HOST if it is missing, and prints its directory.
bare_debian() {
    local base=$CACHE/$1
    mkdir -p "$CACHE"
    {
        build_once "$base" bootstrap clean-check "$1"
        case $2 in
        nspawn) build_once "$base-nspawn" copy_with "$base" systemd systemd-sysv dbus ;;
        sudo) build_once "$base-sudo" copy_with "$base" sudo ;;
        esac
    } >&2
    case $2 in
    nspawn | sudo) echo "$base-$2" ;;
    *) echo "$base" ;;
    esac
}

copy_with() {
    local root=$1 base=$2
    shift 2
    cp -a "$base" "$root"
    add_packages "$root" "$@"
    if [ "$1" = sudo ]; then
        chroot "$root" useradd --create-home --shell /bin/bash admin
        echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$root/etc/sudoers.d/admin"
        chmod 440 "$root/etc/sudoers.d/admin"
        # Debian's sudo creates this file on first use. Create it now, so that it is not reported as a leftover.
        install -o 1000 -g 1000 -m 644 /dev/null "$root/home/admin/.sudo_as_admin_successful"
    fi
    empty_caches "$root"
}

# mount_root BASE: mounts a writable overlay of BASE at $WORK/root. Falls back to a copy on file systems that
# overlayfs does not support, such as another overlay.
mount_root() {
    mkdir "$WORK/root" "$WORK/upper" "$WORK/overlay"
    mount -t overlay -o "lowerdir=$1,upperdir=$WORK/upper,workdir=$WORK/overlay" overlay "$WORK/root" 2>/dev/null ||
        cp -a "$1/." "$WORK/root/"
}

# add_checkout CHANGES (yes or no)
add_checkout() {
    local target=$WORK/root$CHECKOUT git=(git -c "safe.directory=$PWD")
    mkdir -p "$target"
    if [ "$1" = yes ]; then
        "${git[@]}" ls-files -z --cached --others --exclude-standard | xargs -0 ls -d 2>/dev/null |
            tar -c --files-from=- | tar -x --no-same-owner -C "$target"
    else
        "${git[@]}" archive HEAD | tar -x -C "$target"
    fi
    if [ -d "$WORK/root/home/admin" ]; then chroot "$WORK/root" chown -R admin:admin "$CHECKOUT"; fi
}

# run_in_chroot COMMAND...
run_in_chroot() {
    local status=0
    in_chroot "$WORK/root" "$CHECKOUT" "$@" </dev/null &
    CHROOT=$!
    wait "$CHROOT" || status=$?
    CHROOT=
    return "$status"
}

# Killing unshare kills the chroot's PID 1 and thus all its processes. Use KILL, because unshare blocks TERM.
stop_chroot() {
    # Return 0 explicitly: in a trap, a bare return gives the status from before the trap.
    if [ -z "$CHROOT" ]; then return 0; fi
    kill -KILL "$CHROOT" 2>/dev/null || true
    wait "$CHROOT" 2>/dev/null || true
}

# run_booted COMMAND...: boots the system with systemd-nspawn and runs COMMAND in it.
run_booted() {
    local environment leader status=0
    mapfile -t environment < <(clean_environment)
    boot_container "$GROUP" "$WORK/console.log" "${NSPAWN[@]}" --machine=clean-check --directory="$WORK/root"
    wait_until_booted "$GROUP" "$WORK/console.log"
    leader=$(init_pid_of "$GROUP")
    remount_cgroups_writable "$leader"
    enter_container "$leader" env -i --chdir="$CHECKOUT" "${environment[@]}" "$@" </dev/null || status=$?
    return "$status"
}

# SIGRTMIN+4 tells systemd to power off.
stop_booted() {
    local leader
    leader=$(init_pid_of "$GROUP")
    if [ -n "$leader" ]; then kill -s RTMIN+4 "$leader"; fi
    for _ in $(seq 150); do
        if [ -z "$(group_processes "$GROUP")" ]; then break; fi
        sleep 0.1
    done
    kill_container "$GROUP"
}
