# shellcheck shell=bash
# Root privileges and Debian package installation.

# The packages that blixardd needs on a host, besides Python.
# shellcheck disable=SC2034 # used by the scripts that source this file
readonly RUN_PACKAGES=(libvirt-daemon-system libvirt-daemon-driver-qemu libvirt-clients qemu-system-x86 qemu-utils ovmf swtpm swtpm-tools dnsmasq-base ca-certificates xz-utils)

# as_root COMMAND...: runs COMMAND as root, through sudo if necessary.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -- "$@"; fi
}

# send_signal SIGNAL PID: uses the shell's builtin, because a minimal system has no kill program.
send_signal() {
    # shellcheck disable=SC2016 # expanded by the shell that is started
    as_root sh -c 'kill -s "$0" "$1"' "$1" "$2" 2>/dev/null
}

as_root_prefix() {
    if [ "$(id -u)" -ne 0 ]; then echo "sudo "; fi
}

# Prompts for the sudo password now, rather than during a step whose output goes to a log.
check_root() {
    if [ "$(id -u)" -eq 0 ]; then return; fi
    command -v sudo >/dev/null || fail "this script needs root, and sudo is not installed" "su -c '$0'"
    if sudo -n true 2>/dev/null; then return; fi
    [ -t 0 ] || fail "sudo needs a password, but there is no terminal to prompt on" "sudo -v && $0"
    sudo -v || fail "sudo was refused for $(id -un)" "su -c '$0'"
}

require_command() {
    command -v "$1" >/dev/null || fail "$1 is missing (package $2)" "scripts/setup"
}

# missing_packages NAME...: prints the packages that are not installed, one per line.
missing_packages() {
    local installed
    # dpkg-query exits with 1 if any package is unknown.
    installed=$({ dpkg-query -W -f '${db:Status-Status} ${Package}\n' "$@" 2>/dev/null || true; } | sed -n 's/^installed //p')
    printf '%s\n' "$@" | grep -vxF -f <(echo "$installed") || true
}

ensure_apt_lists() {
    local policy
    policy=$(apt-cache policy bash | sed -n 's/^ *\([0-9]* http\|[0-9]* file\|[0-9]* copy\|[0-9]* mirror\).*/x/p')
    if [ -n "$policy" ]; then return; fi
    as_root apt-get -qq update
}

# install_packages NAME...: installs the missing packages, without recommended packages.
install_packages() {
    local missing
    missing=$(missing_packages "$@")
    if [ -z "$missing" ]; then return; fi
    mapfile -t missing <<<"$missing"
    echo "installing: ${missing[*]}"
    ensure_apt_lists
    # Finish any interrupted installation first, or apt refuses to run.
    # dpkg fails at once during a concurrent installation, for which apt waits.
    as_root dpkg --configure -a || true
    if ! install_and_record "${missing[@]}"; then
        # The package lists may be out of date.
        as_root apt-get -qq update
        install_and_record "${missing[@]}" || fail "apt-get could not install ${missing[*]}" \
            "$(as_root_prefix)apt-get update && $(as_root_prefix)apt-get install --no-install-recommends ${missing[*]}"
    fi
    record_new_accounts
}

install_and_record() {
    apt_get -s install "$@" >/dev/null || return 1
    record_planned_packages "$@"
    apt_get -y install "$@"
}

# --no-remove: an installation must never remove one of the user's packages.
apt_get() {
    as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120 -o Dpkg::Use-Pty=0 \
        --no-install-recommends --no-remove "$@"
}

# Records the packages to be installed, and the current accounts and paths, before anything is installed, so
# that even an interrupted installation can be undone.
record_planned_packages() {
    local name
    if [ -z "$LEDGER" ]; then return; fi
    while read -r name; do ledger_add package "$name"; done < <(planned_packages "$@")
    while read -r name; do ledger_add leftover "$name"; done < <(absent_paths)
    # The polkit package changes the owner of this directory, which the systemd package may have created.
    if [ -d /usr/share/polkit-1/rules.d ] && [ -z "$(ledger_values restore)" ]; then
        ledger_add restore "$(stat -c '%a %u:%g %n' /usr/share/polkit-1/rules.d)"
    fi
    # libvirt activates systemd-machined, which keeps running after libvirt stops.
    if has_systemd && ! systemctl -q is-active systemd-machined.service; then ledger_add service systemd-machined.service; fi
    [ -f "$LEDGER.accounts" ] || list_accounts >"$LEDGER.accounts"
}

# "Inst NAME (NEW ..." is a new package, "Inst NAME [OLD] (NEW ..." an upgrade.
planned_packages() {
    apt_get -s install "$@" | sed -n 's/^Inst \([^ ]*\) (.*/\1/p'
}

# Prints the paths from package-leftovers that do not exist yet. Packages leave those paths behind even after a
# purge. As in ls -F, a trailing / marks a directory that other software may share, and @ marks a symlink that
# is left dangling.
absent_paths() {
    # Run as root, because other users cannot read /root. The paths arrive on standard input.
    # shellcheck disable=SC2016 # expanded by the shell that is started
    as_root sh -c 'while read -r path; do [ -e "${path%@}" ] || [ -L "${path%@}" ] || echo "$path"; done' <scripts/lib/package-leftovers
}

list_accounts() {
    getent passwd | sed 's/^\([^:]*\):.*/user \1/'
    getent group | sed 's/^\([^:]*\):.*/group \1/'
}

# Records the accounts that were created since record_planned_packages.
record_new_accounts() {
    local line
    if [ -z "$LEDGER" ] || [ ! -f "$LEDGER.accounts" ]; then return; fi
    while read -r line; do ledger_add "$line"; done < <(list_accounts | grep -vxF -f "$LEDGER.accounts" || true)
    rm -f "$LEDGER.accounts"
}
