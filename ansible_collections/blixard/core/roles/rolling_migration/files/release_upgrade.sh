#!/bin/sh
# Upgrades this host from Debian 12 to Debian 13. This is a shell script because the upgrade replaces Python.
#   release_upgrade.sh simulate    prints apt's plan, or fails with the obstacle; changes nothing
#   release_upgrade.sh start       upgrades in a systemd unit, which outlives the SSH connection, and waits
#   release_upgrade.sh run         upgrades, or continues an interrupted upgrade
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none NEEDRESTART_SUSPEND=1

OLD_SUITE='([[:space:]])bookworm([[:space:]/-]|$)'
NEEDED='blixard|etcd-server|libvirt-daemon-system|openssh-server|python3-libvirt|qemu-block-extra|qemu-system-x86'
INSTALLED=/usr/local/sbin/blixard-release-upgrade
LOG=/var/log/blixard-release-upgrade.log

fail() {
    echo "$*" >&2
    exit 1
}

# old_sources DIRECTORY: prints the files that name the old release.
old_sources() {
    grep -lsE "^[^#]*$OLD_SUITE" "$1/sources.list" "$1"/sources.list.d/*.list "$1"/sources.list.d/*.sources || true
}

switch_sources() {
    old_sources "$1" | while read -r file; do
        sed -E --in-place=.bookworm.bak -e :again -e "s,$OLD_SUITE,\\1trixie\\2," -e 't again' "$file"
    done
}

# require_space DIRECTORY MIB
require_space() {
    free=$(($(df --block-size=1M --output=avail "$1" | tail -n 1)))
    [ "$free" -ge "$2" ] || fail "$1 has $free MiB of free space, and Debian 13 needs $2 MiB"
}

simulate() {
    case $(readlink -f /usr/bin/blixardd) in
    /usr/lib/blixard/*) ;;
    *) fail "an installation of Blixard from a wheel does not run on Debian 13's Python:" \
        "run blixard.core.rolling_upgrade with blixard_deb first" ;;
    esac
    require_space /boot 300
    require_space /usr 2048
    require_space /var/cache/apt 2048
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    chmod 711 "$work" # apt downloads as an unprivileged user
    mkdir -p "$work/lists/partial"
    cp -RL /etc/apt/sources.list* "$work"
    switch_sources "$work"
    set -- -o "Dir::Etc::SourceList=$work/sources.list" -o "Dir::Etc::SourceParts=$work/sources.list.d" \
        -o "Dir::State::Lists=$work/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=
    apt-get "$@" -qq --error-on=any update || fail "correct or disable the package sources that lack Debian 13"
    apt-get "$@" --quiet --simulate dist-upgrade >"$work/plan"
    grep -q '^Inst base-files .*(13' "$work/plan" ||
        fail "the package sources do not lead to Debian 13: they must name the suite bookworm, without pinning it"
    removed=$(sed -nE "s/^Remv ($NEEDED) .*/\\1/p" "$work/plan" | xargs)
    [ -z "$removed" ] || fail "apt would remove $removed: check for held, pinned and third-party packages"
    held=$(apt-mark showhold | grep -vx blixard | xargs)
    [ -z "$held" ] || fail "packages are on hold: run 'apt-mark unhold $held'"
    cat "$work/plan"
}

# Changed configuration files are kept, such as the settings for live migration in qemu.conf.
apt_get() {
    apt-get --yes --quiet -o DPkg::Lock::Timeout=300 \
        -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold "$@"
}

run() {
    exec 9>/run/blixard-release-upgrade.lock
    flock 9 # the upgrade of a cancelled run may still be in progress
    {
        dpkg --force-confdef --force-confold --configure --pending || true # apt adds missing dependencies
        apt_get --error-on=any update
        apt_get --fix-broken install
        if [ -n "$(old_sources /etc/apt)" ]; then
            apt_get --with-new-pkgs upgrade # Debian supports the upgrade only from the latest point release
            switch_sources /etc/apt
            apt_get --error-on=any update
        fi
        apt_get dist-upgrade
    } 9>&-
    grep -q '^13' /etc/debian_version || fail "the host still runs Debian $(cat /etc/debian_version)"
}

# The upgrade restarts systemd and D-Bus, so the result is passed in a file and not through "systemd-run --wait".
start() {
    install -m 755 "$0" "$INSTALLED"
    result=$(mktemp -p /run)
    systemd-run --quiet --collect --description="Upgrade to Debian 13" \
        --setenv="http_proxy=${http_proxy:-}" --setenv="https_proxy=${https_proxy:-}" \
        --setenv="no_proxy=${no_proxy:-}" --property="StandardOutput=append:$LOG" \
        --property="ExecStopPost=/bin/sh -c 'printenv SERVICE_RESULT >$result'" "$INSTALLED" run
    until [ -s "$result" ]; do sleep 1; done
    grep -qx success "$result" || fail "$LOG ends with: $(tail -n 15 "$LOG")"
}

case $1 in
simulate | start | run) "$1" ;;
*) fail "expected simulate, start or run" ;;
esac
