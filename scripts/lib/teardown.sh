# shellcheck shell=bash
# Removes the resources in the ledger, in reverse order of creation. Each step is idempotent, and also works if
# setup stopped early.

# tear_down KEEP_PACKAGES (yes or no)
tear_down() {
    record_new_accounts
    remove_guests
    remove_node
    remove_system_packages "$1"
    remove_checkout_files
    echo "removed: everything that the demo created"
}

remove_guests() {
    if [ -z "$(ledger_values node)" ] || [ ! -x "$BLIXARD" ] || ! node_ready; then return 0; fi
    echo "deleting the VMs and images of $NODE_NAME"
    # Anything that the node fails to delete is removed later, with the node's directory and domains.
    delete_all vm --force || echo "the node did not delete every VM; see $NODE_LOG"
    delete_all image || echo "the node did not delete every image; see $NODE_LOG"
}

# delete_all vm|image [OPTION]
delete_all() {
    local kind=$1 names name
    shift
    names=$(with_node_group "$BLIXARD" "$kind" list --quiet) || return 1
    for name in $names; do
        with_node_group "$BLIXARD" "$kind" delete "$name" "$@" --yes || return 1
    done
}

remove_node() {
    local path
    if [ -n "$(ledger_values node)" ]; then
        echo "stopping the node"
        stop_node
        remove_orphaned_domains
        remove_nat_network
    fi
    for path in "$NODE_DATA" "$NODE_RUN"; do
        if ledger_has made "$path"; then as_root rm -rf "$path"; fi
    done
    remove_accounts user "$IMAGE_USER"
    remove_accounts group "$NODE_GROUP"
}

# Removes the domains that an unreachable node left behind, identified by a disk in the node's data directory.
remove_orphaned_domains() {
    local domain
    if ! libvirt_responds; then return; fi
    for domain in $(as_root virsh -q -c qemu:///system list --all --uuid); do
        if as_root virsh -q -c qemu:///system dumpxml "$domain" | grep -qF "'$NODE_DATA/"; then
            as_root virsh -q -c qemu:///system destroy "$domain" 2>/dev/null || true
            as_root virsh -q -c qemu:///system undefine "$domain" --managed-save --nvram --tpm --snapshots-metadata
        fi
    done
}

# Removes the libvirt network behind `nat`, if the demo's node created it. IPv4 forwarding stays enabled on the
# host, as it does when libvirt removes any other network.
remove_nat_network() {
    local owner
    if ! libvirt_responds; then return; fi
    owner=$(as_root virsh -q -c qemu:///system net-dumpxml blixard-nat 2>/dev/null |
        sed -n 's/.*:network owner=.\([A-Za-z0-9._-]*\).*/\1/p') || true
    if [[ $owner == *".$NODE_NAME" ]]; then
        as_root virsh -q -c qemu:///system net-destroy blixard-nat
        as_root rm -f /var/lib/libvirt/dnsmasq/blixard-nat.blixard
    fi
}

remove_system_packages() {
    local others
    others=$(other_domains)
    if [ -n "$others" ]; then
        echo "kept: libvirt and the packages, because other domains are defined: $others"
        return
    fi
    if [ "$1" = yes ]; then
        stop_daemons
        echo "kept: the packages"
        return
    fi
    purge_packages .demo/log/purge.log "scripts/demo --down"
}

other_domains() {
    as_root find /etc/libvirt/qemu -maxdepth 1 -name '*.xml' -printf '%f ' 2>/dev/null || true
}

stop_daemons() {
    local name owner mode
    while read -r owner mode; do
        as_root chown "$owner" /dev/kvm
        as_root chmod "$mode" /dev/kvm
    done < <(ledger_values device)
    for name in $(ledger_values daemon | sort); do stop_daemon "$name"; done
    for name in $(ledger_values service); do as_root systemctl stop "$name" 2>/dev/null || true; done
}

# purge_packages LOG RETRY: purges the packages in the ledger. RETRY is the command that retries a failed purge.
purge_packages() {
    local log=$1 retry=$2 installed needed
    mapfile -t installed < <(filter_installed "$(ledger_values package)")
    if [ ${#installed[@]} -gt 0 ]; then
        needed=$(packages_that_need "${installed[@]}")
        if [ -n "$needed" ]; then
            stop_daemons
            echo "kept: the packages, because other packages depend on them: $needed"
            return
        fi
    fi
    stop_daemons
    if [ ${#installed[@]} -gt 0 ]; then
        echo "purging ${#installed[@]} packages"
        # On a system without an init, the packages pulled in systemd-sysv, which apt then treats as essential.
        as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=120 -o Dpkg::Use-Pty=0 \
            --allow-remove-essential purge "${installed[@]}" >>"$log" 2>&1 || {
            tail -n 12 "$log" | sed 's/^/      | /' >&2
            fail "apt-get could not purge the packages" "$(as_root_prefix)dpkg --configure -a && $retry"
        }
    fi
    stop_daemons
    remove_leftovers
    remove_accounts user
    remove_accounts group
}

remove_leftovers() {
    local mode owner path
    while read -r path; do
        case $path in
        */) if as_root test -d "$path"; then as_root rmdir --ignore-fail-on-non-empty "$path"; fi ;;
        *@) if [ -L "${path%@}" ] && [ ! -e "${path%@}" ]; then as_root rm "${path%@}"; fi ;;
        /var/lib/libvirt)
            if [ -n "$(as_root ls -A "$path/images" 2>/dev/null)" ]; then
                echo "kept: $path, because there are files in $path/images"
            else
                as_root rm -rf "$path"
            fi
            ;;
        /*) as_root rm -rf "$path" ;;
        esac
    done < <(ledger_values leftover)
    while read -r mode owner path; do
        if [ -d "$path" ]; then
            as_root chown "$owner" "$path"
            as_root chmod "$mode" "$path"
        fi
    done < <(ledger_values restore)
}

# filter_installed LIST: prints the listed packages that are installed or have configuration files left.
filter_installed() {
    local name status
    for name in $1; do
        status=$(dpkg-query -W -f '${db:Status-Status}' "$name" 2>/dev/null) || continue
        [ "$status" = not-installed ] || echo "$name"
    done
}

# packages_that_need NAME...: prints the other packages that purging these packages would also remove.
packages_that_need() {
    as_root apt-get -qq -s --allow-remove-essential purge "$@" | sed -n 's/^\(Purg\|Remv\) \([^ ]*\) .*/\2/p' |
        grep -vxF -f <(printf '%s\n' "$@") | tr '\n' ' ' || true
}

# remove_accounts KIND [NAME]: removes the users or groups in the ledger, or only NAME if the ledger has it.
remove_accounts() {
    local name
    for name in $(ledger_values "$1"); do
        if [ -n "${2:-}" ] && [ "$name" != "$2" ]; then continue; fi
        if [ "$1" = user ] && getent passwd "$name" >/dev/null; then as_root userdel "$name" 2>/dev/null; fi
        if [ "$1" = group ] && getent group "$name" >/dev/null; then as_root groupdel "$name"; fi
    done
}

remove_checkout_files() {
    local path
    for path in $(ledger_values venv); do rm -rf "$path"; done
    if ledger_has made "$PWD/blixard/web/vendor"; then rm -rf blixard/web/vendor; fi
    # Existing labs need the layers in .cache.
    if ledger_has made "$PWD/.cache" && [ ! -d .lab ]; then as_root rm -rf .cache; fi
    find . -name __pycache__ -not -path './.venv/*' -prune -exec rm -rf {} +
    # Remove the ledger last, so that an interrupted teardown can be resumed.
    rm -rf .demo
}
