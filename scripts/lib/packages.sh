# shellcheck shell=bash
# Root, and Debian packages.

# What blixardd needs on a host besides Python.
# shellcheck disable=SC2034 # for who sources this
readonly RUN_PACKAGES=(libvirt-daemon-system libvirt-daemon-driver-qemu libvirt-clients qemu-system-x86 qemu-utils ovmf swtpm swtpm-tools dnsmasq-base ca-certificates xz-utils)

# as_root COMMAND...: runs it as root, through sudo when we are not.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -- "$@"; fi
}

# send_signal SIGNAL PID. A bare system has no kill but the shell's own.
send_signal() {
    # shellcheck disable=SC2016 # expanded by the shell that is started
    as_root sh -c 'kill -s "$0" "$1"' "$1" "$2" 2>/dev/null
}

as_root_prefix() {
    if [ "$(id -u)" -ne 0 ]; then echo "sudo "; fi
}

# Asks for the password once, here, rather than in the middle of a step whose output is a log.
check_root() {
    if [ "$(id -u)" -eq 0 ]; then return; fi
    command -v sudo >/dev/null || fail "this needs root or sudo, and there is no sudo" "su -c '$0'"
    if sudo -n true 2>/dev/null; then return; fi
    [ -t 0 ] || fail "sudo wants a password and there is no terminal to ask on" "sudo -v && $0"
    sudo -v || fail "sudo was refused for $(id -un)" "su -c '$0'"
}

need_command() {
    command -v "$1" >/dev/null || fail "$1 is missing (package $2)" "scripts/setup"
}

# missing_packages NAME...: those that are not installed, one a line.
missing_packages() {
    local installed
    # dpkg-query ends with 1 when it does not know one of them.
    installed=$({ dpkg-query -W -f '${db:Status-Status} ${Package}\n' "$@" 2>/dev/null || true; } | sed -n 's/^installed //p')
    printf '%s\n' "$@" | grep -vxF -f <(echo "$installed") || true
}

apt_lists_present() {
    local policy
    policy=$(apt-cache policy bash | sed -n 's/^ *\([0-9]* http\|[0-9]* file\|[0-9]* copy\|[0-9]* mirror\).*/x/p')
    if [ -n "$policy" ]; then return; fi
    as_root apt-get -qq update
}

# install_packages NAME...: installs what is missing, and nothing it recommends.
install_packages() {
    local missing
    missing=$(missing_packages "$@")
    if [ -z "$missing" ]; then return; fi
    mapfile -t missing <<<"$missing"
    echo "installing: ${missing[*]}"
    apt_lists_present
    # An installation that was interrupted would make apt refuse this one.
    as_root dpkg --configure -a
    if ! install_noted "${missing[@]}"; then
        # The lists may be older than the archive's last change.
        as_root apt-get -qq update
        install_noted "${missing[@]}" || fail "apt-get could not install ${missing[*]}" \
            "$(as_root_prefix)apt-get update && $(as_root_prefix)apt-get install --no-install-recommends ${missing[*]}"
    fi
    settle_accounts
}

install_noted() {
    apt_get -s install "$@" >/dev/null || return 1
    note_planned_packages "$@"
    apt_get -y install "$@"
}

# --no-remove: to install for us must not take a package away from its owner.
apt_get() {
    as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120 -o Dpkg::Use-Pty=0 \
        --no-install-recommends --no-remove "$@"
}

# Writes down, before anything is installed, which packages will be new and which accounts
# and directories are there: an interrupted installation can be undone too.
note_planned_packages() {
    local name
    if [ -z "$LEDGER" ]; then return; fi
    while read -r name; do note package "$name"; done < <(planned_packages "$@")
    while read -r name; do note leftover "$name"; done < <(absent_paths)
    # polkit's package gives this directory, which systemd's may have made, to polkit's user.
    if [ -d /usr/share/polkit-1/rules.d ] && [ -z "$(noted_all restore)" ]; then
        note restore "$(stat -c '%a %u:%g %n' /usr/share/polkit-1/rules.d)"
    fi
    # libvirt wakes systemd-machined, which outlives it.
    if has_systemd && ! systemctl -q is-active systemd-machined.service; then note service systemd-machined.service; fi
    [ -f "$LEDGER.accounts" ] || list_accounts >"$LEDGER.accounts"
}

# "Inst NAME (NEW ..." is a new package, "Inst NAME [OLD] (NEW ..." an upgrade.
planned_packages() {
    apt_get -s install "$@" | sed -n 's/^Inst \([^ ]*\) (.*/\1/p'
}

# Paths that the packages' scripts and daemons leave behind even when they are purged. At the end, as ls -F
# shows them: a slash for directories that others may use as well, @ for links that then lead nowhere.
absent_paths() {
    # As root: others cannot see into /root. The paths are the program's standard input.
    # shellcheck disable=SC2016 # expanded by the shell that is started
    as_root sh -c 'while read -r path; do [ -e "${path%@}" ] || [ -L "${path%@}" ] || echo "$path"; done' <scripts/lib/package-leftovers
}

list_accounts() {
    getent passwd | sed 's/^\([^:]*\):.*/user \1/'
    getent group | sed 's/^\([^:]*\):.*/group \1/'
}

# Notes the accounts that have appeared since note_planned_packages.
settle_accounts() {
    local line
    if [ -z "$LEDGER" ] || [ ! -f "$LEDGER.accounts" ]; then return; fi
    while read -r line; do note "$line"; done < <(list_accounts | grep -vxF -f "$LEDGER.accounts" || true)
    rm -f "$LEDGER.accounts"
}
