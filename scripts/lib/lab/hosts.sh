# shellcheck shell=bash
# The hosts of a lab. A host's writes go to hosts/NAME/disk, on top of the layers, and persist until `down`.

# container_name_of HOST: prints the container name, which also names the host's cgroups and veth link.
container_name_of() {
    echo "lab$(lab_number)-$1"
}

# hosts: prints the host names in order.
hosts() {
    if [ -d "$STATE/hosts" ]; then find "$STATE/hosts" -maxdepth 1 -name 'node*' -printf '%f\n' | sort -V; fi
}

# state_of HOST: running, frozen or off.
state_of() {
    local machine
    machine=$(container_name_of "$1")
    if [ -z "$(group_processes "$machine")" ]; then
        echo off
    elif is_frozen "$machine"; then
        echo frozen
    else
        echo running
    fi
}

# root_of HOST: prints the directory through which this machine can modify the host's files.
root_of() {
    if [ "$(state_of "$1")" = off ]; then
        echo "$STATE/hosts/$1/disk"
    elif has_own_kernels; then
        echo "/proc/$(init_pid_of "$(container_name_of "$1")")/root$STATE/hosts/$1/root"
    else
        echo "/proc/$(init_pid_of "$(container_name_of "$1")")/root"
    fi
}

# in_host HOST COMMAND...: runs COMMAND as root on the host. A container is entered without using the network.
in_host() {
    local host=$1
    shift
    if has_own_kernels; then
        ssh -F "$STATE/ssh_config" "$host" "${*@Q}"
    else
        enter_container "$(init_pid_of "$(container_name_of "$host")")" "$@"
    fi
}

# release_of HOST: prints the host's Debian release. A new host gets one from RELEASES, round-robin.
release_of() {
    cat "$STATE/hosts/$1/release" 2>/dev/null || assigned_release_of "$1"
}

assigned_release_of() {
    local release_list
    IFS=, read -ra release_list <<<"$RELEASES"
    echo "${release_list[(${1#node} - 1) % ${#release_list[@]}]}"
}

# lower_layers RELEASE: prints the lower layers of a host's disk, topmost first.
lower_layers() {
    if has_own_kernels; then echo "$(layer python "$1"):$(layer kernel "$1")" && return; fi
    case $BARE$WITH_LIBVIRT in
    yesno) layer bare "$1" ;;
    yesyes) layer base "$1" ;;
    *) echo "$(layer python "$1"):$(layer base "$1")" ;;
    esac
}

# make_host HOST: creates the host's disk if it is missing.
make_host() {
    local directory=$STATE/hosts/$1 part=$STATE/hosts/.$1 disk release
    if [ -d "$directory" ]; then return; fi
    rm -rf --one-file-system "$part"
    disk=$part/disk
    install -d -m 755 "$part"/{disk,work,root} "$disk"/etc{,/systemd,/systemd/network,/ssh,/tmpfiles.d}
    install -d -m 700 "$disk"/root{,/.ssh}
    release=$(release_of "$1")
    echo "$release" >"$part/release"
    lower_layers "$release" >"$part/layers"
    if ! overlay_works "$part"; then
        rmdir "$part/work"
        xargs -d : -I LAYER cp -a LAYER/. "$disk/" < <(tr -d '\n' <"$part/layers")
    fi
    tr -d - </proc/sys/kernel/random/uuid >"$disk/etc/machine-id"
    echo "$1" >"$disk/etc/hostname"
    install -m 600 "$STATE/host_key" "$disk/etc/ssh/ssh_host_ed25519_key"
    install -m 600 "$STATE/key.pub" "$disk/root/.ssh/authorized_keys"
    if [ "$BARE" = yes ]; then
        if [ "$WITH_LIBVIRT" = yes ]; then # Undo the manual installation's setting, which is the role's job here.
            mkdir -p "$disk/etc/libvirt"
            sed '/^host_uuid_source/d' "$(layer base "$release")/etc/libvirt/libvirtd.conf" >"$disk/etc/libvirt/libvirtd.conf"
        fi
        # The image has no package lists. Backdate the directory, or Ansible would consider the apt cache fresh.
        install -d -m 755 "$disk"/var{,/lib,/lib/apt,/lib/apt/lists}
        touch -d @0 "$disk/var/lib/apt/lists"
    else
        mkdir "$disk/etc/blixard"
        sed "s/^#accelerator = .*/accelerator = \"$(accelerator "$release")\"/" packaging/blixard.toml >"$disk/etc/blixard/blixard.toml"
    fi
    # Guests start as soon as the host has booted, before this script can call `remount_cgroups_writable`.
    mkdir -p "$disk/etc/systemd/system/libvirtd.service.d"
    cat >"$disk/etc/systemd/system/libvirtd.service.d/lab.conf" <<'EOT'
[Service]
ExecStartPre=/bin/sh -c 'sed -n "s/^cgroup \\([^ ]*\\) cgroup ro,.*/\\1/p" /proc/mounts | xargs -r -n 1 mount -o remount,bind,rw'
EOT
    # Create a separate device node. The group of this machine's /dev/kvm has a different GID in the container,
    # and a bare host does not have that group yet.
    if [ "$(accelerator "$release")" = kvm ]; then echo 'c /dev/kvm 0666 root root - 10:232' >"$disk/etc/tmpfiles.d/kvm.conf"; fi
    if has_own_kernels; then add_kernel_files "$disk" "$release"; fi
    mv "$part" "$directory"
}

# overlay_works DIRECTORY: fails if DIRECTORY is itself on an overlay. The host's disk is then a full copy.
overlay_works() {
    unshare --mount scripts/lib/lab/lay "$1" true 2>/dev/null
}

# install_code HOST: installs this checkout's code if the host has another version, and restarts a running daemon.
install_code() {
    local root wanted
    root=$(root_of "$1") wanted=${CODE[$(release_of "$1")]}
    if [ "$(cat "$root/opt/blixard/code" 2>/dev/null)" = "${wanted##*/}" ]; then return; fi
    rm -rf "$root"/opt/blixard/lib/python3.*/site-packages/blixard{,-*.dist-info}
    cp -a "$wanted/." "$root/"
    if [ "$(state_of "$1")" = running ]; then
        in_host "$1" systemctl daemon-reload
        in_host "$1" systemctl try-reload-or-restart libvirtd # rescans its hooks
        in_host "$1" systemctl restart --no-block blixard-guard blixardd
    fi
    # Write the marker last, so that an interrupted update is repeated.
    echo "${wanted##*/}" >"$root/opt/blixard/code"
}

# install_extra_packages HOST: installs EXTRA_PACKAGES. This machine downloads them, because a host cannot.
install_extra_packages() {
    local release
    release=$(release_of "$1")
    make_layer debs "$release"
    cp -aT "$(layer debs "$release")" "$(root_of "$1")/srv/debs"
    # dpkg does not order its arguments, so a package with pre-dependencies may need a second pass.
    in_host "$1" env DEBIAN_FRONTEND=noninteractive sh -ec '
        pass() { find /srv/debs -name "*.deb" -exec dpkg --install --force-unsafe-io --skip-same-version {} +; }
        { pass 2>&1 || pass || true; } >/dev/null
        dpkg --configure --pending >/dev/null
        pass >/dev/null
        rm -r /srv/debs'
}

# extend_mirror HOST: offers EXTRA_PACKAGES to the host's apt.
extend_mirror() {
    local release directory
    release=$(release_of "$1")
    make_layer base "$release"
    make_layer repo "$release"
    directory=$(layer repo "$release")
    cp -a "$directory" "$(root_of "$1")/srv/"
    echo "deb [trusted=yes] file:/srv/${directory##*/} ./" >"$(root_of "$1")/etc/apt/sources.list.d/${directory##*/}.list"
    in_host "$1" apt-get -qq update
}

# boot_host HOST: returns immediately. Use await_host to wait for the boot.
boot_host() {
    local directory=$STATE/hosts/$1 machine network_wrapper
    mkdir -p "$STATE/shared"
    if has_own_kernels; then
        boot_kernel "$1"
        return
    fi
    machine=$(container_name_of "$1")
    mapfile -t network_wrapper < <(network_wrapper_of "$1")
    [ -f "$directory/own-network" ] || cat >"$directory/disk/etc/systemd/network/10-host0.network" <<EOT
[Match]
Name=host0
[Network]
Address=$(own_address_of "$1")/24
$(gateway_setting_of "$1")
LinkLocalAddressing=no
EOT
    # Use a new session, so that Ctrl-C interrupts this script and not the host.
    boot_container "$machine" "$directory/console.log" setsid "${network_wrapper[@]}" unshare --mount --propagation slave \
        scripts/lib/lab/lay "$directory" scripts/lib/lab/run_host "$directory" "$machine" \
        "${NSPAWN[@]}" --machine="$machine" --hostname="$1" --directory="$directory/root" --network-bridge=lab \
        --bind="$STATE/shared:/mnt/shared"
}

# await_host HOST: waits until the host's services are running, including blixardd if it is installed.
await_host() {
    local machine leader
    machine=$(container_name_of "$1")
    if has_own_kernels; then
        await_kernel "$1"
    else
        wait_until_booted "$machine" "$STATE/hosts/$1/console.log"
        leader=$(init_pid_of "$machine")
        remount_cgroups_writable "$leader"
        set_rate "$1"
    fi
    if ! in_host "$1" systemctl --quiet is-enabled blixardd 2>/dev/null; then return; fi
    # `systemctl start` waits for a start that is already in progress.
    if ! in_host "$1" systemctl --quiet start blixardd; then
        in_host "$1" journalctl -q --no-pager -o cat -n 20 -u blixardd
        fail "blixardd failed to start on $1" "$SELF ssh $1 journalctl -u blixardd"
    fi
}

# power_off HOST: simulates a power loss. The link is deleted first, so that peers do not see the connections
# close when the processes die. Data that the host has written stays on its disk.
power_off() {
    if network_exists; then in_network ip link delete "$(port_of "$1")" 2>/dev/null || true; fi
    kill_container "$(container_name_of "$1")"
}
