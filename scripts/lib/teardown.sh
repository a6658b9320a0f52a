# shellcheck shell=bash
# Removes what the ledger says was made, in the reverse order of the making. Each part works
# when the ones before it never happened or were undone already.

# tear_down KEEP_PACKAGES (yes or no)
tear_down() {
    settle_accounts
    remove_guests
    remove_node
    remove_system_packages "$1"
    remove_checkout_files
    echo "removed: what this demo made"
}

remove_guests() {
    if [ -z "$(noted_all node)" ] || [ ! -x "$BLIXARD" ] || ! node_ready; then return 0; fi
    echo "deleting the VMs and images of $NODE_NAME"
    # Whatever the node cannot delete goes with its directory and its domains, below.
    delete_all vm --force || echo "the node did not delete every VM; see $NODE_LOG"
    delete_all image || echo "the node did not delete every image; see $NODE_LOG"
}

# delete_all vm|image [OPTION]
delete_all() {
    local kind=$1 names name
    shift
    names=$(as_member "$BLIXARD" "$kind" list --quiet) || return 1
    for name in $names; do
        as_member "$BLIXARD" "$kind" delete "$name" "$@" --yes || return 1
    done
}

remove_node() {
    local path
    if [ -n "$(noted_all node)" ]; then
        echo "stopping the node"
        stop_node
        remove_orphaned_domains
        remove_nat_network
    fi
    for path in "$NODE_DATA" "$NODE_RUN"; do
        if noted made "$path"; then as_root rm -rf "$path"; fi
    done
    remove_accounts user "$IMAGE_USER"
    remove_accounts group "$NODE_GROUP"
}

# A node that could not be asked leaves its domains behind: those with a disk in its directory.
remove_orphaned_domains() {
    local domain
    if ! libvirt_answers; then return; fi
    for domain in $(as_root virsh -q -c qemu:///system list --all --uuid); do
        if as_root virsh -q -c qemu:///system dumpxml "$domain" | grep -qF "'$NODE_DATA/"; then
            as_root virsh -q -c qemu:///system destroy "$domain" 2>/dev/null || true
            as_root virsh -q -c qemu:///system undefine "$domain" --managed-save --nvram --tpm --snapshots-metadata
        fi
    done
}

# The network behind nat, if a VM of the demo's node needed it. libvirt keeps the host's IPv4
# forwarding on, which it does not take back for its own networks either.
remove_nat_network() {
    local owner
    if ! libvirt_answers; then return; fi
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
    done < <(noted_all device)
    for name in $(noted_all daemon | sort); do stop_daemon "$name"; done
    for name in $(noted_all service); do as_root systemctl stop "$name" 2>/dev/null || true; done
}

# purge_packages LOG AGAIN: those in the ledger. AGAIN is the command that takes a failed one up.
purge_packages() {
    local log=$1 again=$2 installed needed
    mapfile -t installed < <(installed_of "$(noted_all package)")
    if [ ${#installed[@]} -gt 0 ]; then
        needed=$(packages_that_need "${installed[@]}")
        if [ -n "$needed" ]; then
            stop_daemons
            echo "kept: the packages, because these need them: $needed"
            return
        fi
    fi
    stop_daemons
    if [ ${#installed[@]} -gt 0 ]; then
        echo "purging ${#installed[@]} packages"
        # A system without an init got systemd-sysv with them, which apt counts as essential from then on.
        as_root env DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o DPkg::Lock::Timeout=120 -o Dpkg::Use-Pty=0 \
            --allow-remove-essential purge "${installed[@]}" >>"$log" 2>&1 || {
            tail -n 12 "$log" | sed 's/^/      | /' >&2
            fail "apt-get could not purge the packages" "$(as_root_prefix)dpkg --configure -a && $again"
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
    done < <(noted_all leftover)
    while read -r mode owner path; do
        if [ -d "$path" ]; then
            as_root chown "$owner" "$path"
            as_root chmod "$mode" "$path"
        fi
    done < <(noted_all restore)
}

# installed_of LIST: those of the listed packages that dpkg still knows, also as leftover settings.
installed_of() {
    local name status
    for name in $1; do
        status=$(dpkg-query -W -f '${db:Status-Status}' "$name" 2>/dev/null) || continue
        [ "$status" = not-installed ] || echo "$name"
    done
}

# packages_that_need NAME...: packages installed later that a purge of these would take along.
packages_that_need() {
    as_root apt-get -qq -s --allow-remove-essential purge "$@" | sed -n 's/^\(Purg\|Remv\) \([^ ]*\) .*/\2/p' |
        grep -vxF -f <(printf '%s\n' "$@") | tr '\n' ' ' || true
}

# remove_accounts KIND [NAME]: the noted users or groups, or that one if it is noted.
remove_accounts() {
    local name
    for name in $(noted_all "$1"); do
        if [ -n "${2:-}" ] && [ "$name" != "$2" ]; then continue; fi
        if [ "$1" = user ] && getent passwd "$name" >/dev/null; then as_root userdel "$name" 2>/dev/null; fi
        if [ "$1" = group ] && getent group "$name" >/dev/null; then as_root groupdel "$name"; fi
    done
}

remove_checkout_files() {
    local path
    for path in $(noted_all venv); do rm -rf "$path"; done
    # Labs are made of what is in there.
    if noted made "$PWD/.cache" && [ ! -d .lab ]; then as_root rm -rf .cache; fi
    find . -name __pycache__ -not -path './.venv/*' -prune -exec rm -rf {} +
    # The ledger goes last: an interrupted removal can be taken up again.
    rm -rf .demo
}
