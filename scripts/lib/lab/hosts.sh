# shellcheck shell=bash
# The hosts of a lab. What one wrote is in hosts/NAME/disk, over the layers, and stays until `down`.

# machine_of HOST: its name on this machine, for its cgroups and its cable.
machine_of() {
    echo "lab$(lab_number)-$1"
}

# hosts: their names, in order.
hosts() {
    if [ -d "$STATE/hosts" ]; then find "$STATE/hosts" -maxdepth 1 -name 'node*' -printf '%f\n' | sort -V; fi
}

# state_of HOST: running, frozen or off.
state_of() {
    local machine
    machine=$(machine_of "$1")
    if [ -z "$(group_processes "$machine")" ]; then
        echo off
    elif frozen "$machine"; then
        echo frozen
    else
        echo running
    fi
}

# root_of HOST: where its files can be changed from here.
root_of() {
    if [ "$(state_of "$1")" = off ]; then echo "$STATE/hosts/$1/disk"; else echo "/proc/$(leader_of "$(machine_of "$1")")/root"; fi
}

# in_host HOST COMMAND...: as root, past the network.
in_host() {
    local host=$1
    shift
    enter_booted "$(leader_of "$(machine_of "$host")")" "$@"
}

# release_of HOST: its Debian. One that is not there yet takes its turn in RELEASES.
release_of() {
    cat "$STATE/hosts/$1/release" 2>/dev/null || turn_of "$1"
}

turn_of() {
    local turns
    IFS=, read -ra turns <<<"$RELEASES"
    echo "${turns[(${1#node} - 1) % ${#turns[@]}]}"
}

# layers_under RELEASE: what is under a host's disk, the uppermost first.
layers_under() {
    case $BARE$WITH_LIBVIRT in
    yesno) layer bare "$1" ;;
    yesyes) layer base "$1" ;;
    *) echo "$(layer python "$1"):$(layer base "$1")" ;;
    esac
}

# make_host HOST: its disk, unless it has one.
make_host() {
    local directory=$STATE/hosts/$1 part=$STATE/hosts/.$1 disk release
    if [ -d "$directory" ]; then return; fi
    rm -rf --one-file-system "$part"
    disk=$part/disk
    install -d -m 755 "$part"/{disk,work,root} "$disk"/etc{,/systemd,/systemd/network,/ssh,/tmpfiles.d}
    install -d -m 700 "$disk"/root{,/.ssh}
    release=$(release_of "$1")
    echo "$release" >"$part/release"
    layers_under "$release" >"$part/layers"
    if ! overlay_works "$part"; then
        rmdir "$part/work"
        xargs -d : -I LAYER cp -a LAYER/. "$disk/" < <(tr -d '\n' <"$part/layers")
    fi
    tr -d - </proc/sys/kernel/random/uuid >"$disk/etc/machine-id"
    echo "$1" >"$disk/etc/hostname"
    install -m 600 "$STATE/host_key" "$disk/etc/ssh/ssh_host_ed25519_key"
    install -m 600 "$STATE/key.pub" "$disk/root/.ssh/authorized_keys"
    if [ "$BARE" = yes ]; then
        # As fill_base does: the package leaves the file as it finds it.
        mkdir -p "$disk/etc/libvirt"
        echo 'host_uuid_source = "machine-id"' >"$disk/etc/libvirt/libvirtd.conf"
        # The base has no lists of packages, and Ansible would take their new directory for fresh ones.
        install -d -m 755 "$disk"/var{,/lib,/lib/apt,/lib/apt/lists}
        touch -d @0 "$disk/var/lib/apt/lists"
    else
        mkdir "$disk/etc/blixard"
        sed "s/^#accelerator = .*/accelerator = \"$(accelerator "$release")\"/" packaging/blixard.toml >"$disk/etc/blixard/blixard.toml"
    fi
    # Guests start as soon as the host has booted: that is before `open_cgroups` can be said from here.
    mkdir -p "$disk/etc/systemd/system/libvirtd.service.d"
    cat >"$disk/etc/systemd/system/libvirtd.service.d/lab.conf" <<'EOT'
[Service]
ExecStartPre=/bin/sh -c 'sed -n "s/^cgroup \\([^ ]*\\) cgroup ro,.*/\\1/p" /proc/mounts | xargs -r -n 1 mount -o remount,bind,rw'
EOT
    # A device of its own: this machine's belongs to a group that has another number in there, and a
    # bare host has none yet.
    if [ "$(accelerator "$release")" = kvm ]; then echo 'c /dev/kvm 0666 root root - 10:232' >"$disk/etc/tmpfiles.d/kvm.conf"; fi
    mv "$part" "$directory"
}

# overlay_works DIRECTORY: not where DIRECTORY is on an overlay itself. Then a host is a copy.
overlay_works() {
    unshare --mount scripts/lib/lab/lay "$1" true 2>/dev/null
}

# put_code HOST: this checkout's, unless the host has it. A daemon that runs starts anew with it.
put_code() {
    local root wanted
    root=$(root_of "$1") wanted=${CODE[$(release_of "$1")]}
    if [ "$(cat "$root/opt/blixard/code" 2>/dev/null)" = "${wanted##*/}" ]; then return; fi
    rm -rf "$root"/opt/blixard/lib/python3.*/site-packages/blixard{,-*.dist-info}
    cp -a "$wanted/." "$root/"
    if [ "$(state_of "$1")" = running ]; then
        in_host "$1" systemctl daemon-reload
        in_host "$1" systemctl try-reload-or-restart libvirtd # looks for its hooks anew
        in_host "$1" systemctl restart --no-block blixardd
    fi
    # Last, so that an interrupted change is made again.
    echo "${wanted##*/}" >"$root/opt/blixard/code"
}

# boot_host HOST: returns at once; await_host tells when it is up.
boot_host() {
    local directory=$STATE/hosts/$1 machine
    machine=$(machine_of "$1")
    cat >"$directory/disk/etc/systemd/network/10-host0.network" <<EOT
[Match]
Name=host0
[Network]
Address=$(address_of "$1")/24
LinkLocalAddressing=no
EOT
    mkdir -p "$STATE/shared"
    # In a session of its own: an interrupt is for this script.
    boot_system "$machine" "$directory/console.log" setsid nsenter --net="$STATE/net" unshare --mount --propagation slave \
        scripts/lib/lab/lay "$directory" scripts/lib/lab/run_host "$machine" \
        "${NSPAWN[@]}" --machine="$machine" --hostname="$1" --directory="$directory/root" --network-bridge=lab \
        --bind="$STATE/shared:/mnt/shared"
}

# await_host HOST: until its services run, blixardd among them if the host has it.
await_host() {
    local machine leader
    machine=$(machine_of "$1")
    wait_until_booted "$machine" "$STATE/hosts/$1/console.log"
    leader=$(leader_of "$machine")
    open_cgroups "$leader"
    set_rate "$1"
    if ! in_host "$1" systemctl --quiet is-enabled blixardd 2>/dev/null; then return; fi
    # It waits for a start that is under way.
    if ! in_host "$1" systemctl --quiet start blixardd; then
        in_host "$1" journalctl -q --no-pager -o cat -n 20 -u blixardd
        fail "blixardd does not run on $1" "$SELF ssh $1 journalctl -u blixardd"
    fi
}

# power_off HOST: as a power loss: nobody on the network hears of it, as they would of connections
# that a dying process closes. What it had written is on its disk.
power_off() {
    if network_exists; then in_network ip link delete "$(port_of "$1")" 2>/dev/null || true; fi
    end_system "$(machine_of "$1")"
}
