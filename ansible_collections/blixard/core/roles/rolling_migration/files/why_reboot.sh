#!/bin/sh
# Prints a line "ID MESSAGE" for each reason why this host needs a reboot.
#   why_reboot.sh BOOT_DIRECTORY HOURS ACCEPTED...
# HOURS is the maximum uptime; 0 means no limit. ACCEPTED are the entries of blixard_accept.
export LC_ALL=C
boot=$1 hours=$2
shift 2
accepted=" $* "
database=${DPKG_ADMINDIR:-/var/lib/dpkg}/info
# Do not use /proc/uptime: in a container, it shows the uptime of the container's host.
uptime=$(ps -o etimes= -p 1 | tr -d ' ')
booted=$(($(date +%s) - ${uptime:-0}))

# reason ID MESSAGE
reason() {
    case $accepted in
    *" $1 "*) ;;
    *) echo "$1 $2" ;;
    esac
}

# changed_since_boot FILE...
# A file from the future would be a reason after every reboot.
changed_since_boot() {
    [ -z "$uptime" ] || find -H "$@" -maxdepth 0 -newermt "@$booted" ! -newermt now 2>/dev/null
}

# packages_of: turns the paths of dpkg's file lists into one line of package names.
packages_of() {
    sed -E 's,.*/,,; s/(:[^:]*)?\.list$//' | xargs
}

if [ -e /run/reboot-required ]; then
    packages=$(sort -u /run/reboot-required.pkgs 2>/dev/null | xargs)
    [ -n "$packages" ] || packages=$(changed_since_boot "$database"/*.list | while read -r list; do
        if grep -qs reboot-required "${list%.list}.postinst"; then echo "$list"; fi
    done | packages_of)
    echo "requested a reboot was requested${packages:+ by $packages}"
fi

# Ignore kernels of another flavour, because the host would not boot them.
# In Debian 13, a version looks like 6.12.43+deb13-amd64 or 6.12.74+deb13+1-amd64.
flavour_of() {
    echo "$1" | sed -E 's/^([0-9.+~-]|deb|bpo)*//'
}
running=$(uname -r)
flavour=$(flavour_of "$running")
newest=$(
    for kernel in "$boot"/vmlinuz-*"$flavour"; do
        version=${kernel#"$boot"/vmlinuz-}
        if [ -e "$kernel" ] && [ "$(flavour_of "$version")" = "$flavour" ]; then
            echo "$version"
        fi
    done | sort -V | tail -n 1
)
findings=$(needrestart -b -k -w 2>/dev/null)
if [ -n "$newest" ] && [ "$(printf '%s\n' "$running" "$newest" | sort -V | tail -n 1)" != "$running" ]; then
    reason "kernel/$newest" "kernel $newest is installed, but $running is running"
elif echo "$findings" | grep -q '^NEEDRESTART-KSTA: *[23]'; then
    reason kernel/needrestart "needrestart reports that the installed kernel differs from the running kernel"
fi

# Microcode, device firmware and module options take effect through the initramfs, and their packages request no reboot.
packages=$(changed_since_boot "$database"/*-microcode.list "$database"/*-microcode:*.list | packages_of)
if [ -n "$packages" ]; then
    reason microcode "$packages has been updated since the boot"
elif echo "$findings" | grep -q '^NEEDRESTART-UCSTA: *2'; then
    reason microcode "needrestart reports that the CPU runs outdated microcode"
elif [ -n "$(changed_since_boot "$boot/initrd.img-$running")" ]; then
    reason initramfs "the initramfs has been rebuilt since the boot"
fi

# Services and guests keep the old code of a replaced library. Login sessions and containers do not count, and
# QEMU's own modules need only a migration.
programs=$(grep -lsE ' (/usr)?/lib/[^/]+-linux-gnu/[^/]+\.so[^/]* \(deleted\)$' /proc/[0-9]*/maps | while read -r maps; do
    process=${maps%/maps}
    if grep -qsE '^0::/(init\.scope|system\.slice|machine\.slice)' "$process/cgroup" &&
        [ "$(stat -L -c %d:%i "$process/root" 2>/dev/null)" = "$(stat -c %d:%i /)" ]; then
        cat "$process/comm" 2>/dev/null
    fi
done | sort -u | paste -sd ' ')
[ -z "$programs" ] || reason libraries "replaced libraries are still in use by $programs"

if [ "$hours" != 0 ]; then
    echo "$uptime" | awk -v most="$hours" '$1 > most * 3600 {printf "uptime the uptime is %d hours\n", $1 / 3600}'
fi
