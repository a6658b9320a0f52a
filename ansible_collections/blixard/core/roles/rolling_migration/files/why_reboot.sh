#!/bin/sh
# Prints one line for each reason why this host needs a reboot, or nothing if there is none.
#   why_reboot.sh HOURS ACCEPTED...
# HOURS is the maximum uptime; 0 means no limit. ACCEPTED are the entries of blixard_accept.
export LC_ALL=C

accepted=" $* "
# kernel_reason NAME MESSAGE
kernel_reason() {
    case $accepted in
    *" kernel/$1 "*) ;;
    *) echo "$2" ;;
    esac
}

if [ -e /run/reboot-required ]; then
    packages=$(sort -u /run/reboot-required.pkgs 2>/dev/null | tr '\n' ' ')
    echo "a reboot was requested${packages:+ by ${packages% }}"
fi

# Ignore kernels of another flavour, because the host would not boot them.
# In Debian 13, a version looks like 6.12.43+deb13-amd64 or 6.12.74+deb13+1-amd64.
flavour_of() {
    echo "$1" | sed -E 's/^([0-9.+~-]|deb|bpo)*//'
}
running=$(uname -r)
flavour=$(flavour_of "$running")
newest=$(
    for kernel in /boot/vmlinuz-*"$flavour"; do
        version=${kernel#/boot/vmlinuz-}
        if [ -e "$kernel" ] && [ "$(flavour_of "$version")" = "$flavour" ]; then
            echo "$version"
        fi
    done | sort -V | tail -n 1
)
if [ -n "$newest" ] && [ "$(printf '%s\n' "$running" "$newest" | sort -V | tail -n 1)" != "$running" ]; then
    kernel_reason "$newest" "kernel $newest is installed, but $running is running"
elif command -v needrestart >/dev/null; then
    case $(needrestart -b -k 2>/dev/null | sed -n 's/^NEEDRESTART-KSTA: *//p') in
    2 | 3) kernel_reason needrestart "needrestart reports that the installed kernel differs from the running kernel" ;;
    esac
fi

if [ "$1" != 0 ]; then
    # Do not use /proc/uptime: in a container, it shows the uptime of the container's host.
    ps -o etimes= -p 1 | awk -v most="$1" '$1 > most * 3600 {printf "the uptime is %d hours\n", $1 / 3600}'
fi
