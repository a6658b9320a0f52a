# shellcheck shell=bash
# A lab's network is a bridge in a separate network namespace, out of reach of this machine's firewall, with one
# veth link to this machine. Deleting the namespace removes all of it.
#
# The lab's number N determines the link name blixlabN and the subnet 10.213.N.0/24.
# Host K has the address .K+10, and this machine has .1.

# in_network COMMAND...
in_network() {
    nsenter --net="$STATE/net" "$@"
}

network_exists() {
    [ "$(stat -f -c %T "$STATE/net" 2>/dev/null)" = nsfs ]
}

lab_number() {
    cat "$STATE/number"
}

# address_of HOST
address_of() {
    echo "10.213.$(lab_number).$((${1#node} + 10))"
}

# port_of HOST: prints the bridge side of the host's veth link, as systemd-nspawn names it.
port_of() {
    echo "vb-$(container_name_of "$1")"
}

make_network() {
    if network_exists && ip link show "blixlab$(lab_number)" >/dev/null 2>&1; then return; fi
    remove_network
    touch "$STATE/net"
    unshare --net="$STATE/net" true
    in_network sh -c 'ip link set lo up && ip link add lab type bridge forward_delay 0 && ip link set lab up'
    allocate_lab_number
    in_network sh -c 'ip link set uplink master lab && ip link set uplink up'
    ip address add "10.213.$(lab_number).1/24" dev "blixlab$(lab_number)"
    ip link set "blixlab$(lab_number)" up
    # Network partitions: traffic is dropped for each "from . to" pair in the set.
    in_network nft -f - <<'EOT'
table bridge lab {
    set cuts { type ifname . ifname; }
    chain forward {
        type filter hook forward priority 0
        iifname . oifname @cuts drop
    }
}
EOT
}

# allocate_lab_number: reuses the lab's previous number, or takes the first that no other lab or route uses. Creating
# the link claims the number atomically.
allocate_lab_number() {
    local number
    for number in $(cat "$STATE/number" 2>/dev/null) {0..255}; do
        if ip -4 route show to match "10.213.$number.0/24" | grep -qv ^default; then continue; fi
        if in_network ip link add uplink type veth peer name "blixlab$number" netns $$ 2>/dev/null; then
            echo "$number" >"$STATE/number"
            return
        fi
    done
    fail "no network 10.213.N.0/24 is free on this machine" "ip route"
}

remove_network() {
    # Delete the link explicitly: another process's mount namespace may keep the network namespace alive.
    if [ -f "$STATE/number" ]; then ip link delete "blixlab$(lab_number)" 2>/dev/null || true; fi
    if network_exists; then umount "$STATE/net"; fi
    rm -f "$STATE/net"
}

# drop_traffic FROM TO: drops all traffic from FROM to TO.
drop_traffic() {
    in_network nft add element bridge lab cuts "{ \"$(port_of "$1")\" . \"$(port_of "$2")\" }"
}

# allow_traffic FROM TO: undoes drop_traffic. nft refuses to delete a missing element, so it is added first.
allow_traffic() {
    drop_traffic "$1" "$2"
    in_network nft delete element bridge lab cuts "{ \"$(port_of "$1")\" . \"$(port_of "$2")\" }"
}

heal_cuts() {
    if ! network_exists; then return; fi
    in_network nft flush set bridge lab cuts
}

# cuts: prints one "FROM TO" pair per line.
cuts() {
    if ! network_exists; then return; fi
    in_network nft list set bridge lab cuts | tr , '\n' |
        sed -n 's/.*"vb-[^"]*-\(node[0-9]*\)" \. "vb-[^"]*-\(node[0-9]*\)".*/\1 \2/p' | sort -V
}

# set_rate HOST: applies the bandwidth limit to both directions of the host's link.
set_rate() {
    local rate
    rate=$(rate)
    limit "$rate" "$(port_of "$1")" in_network
    limit "$rate" host0 nsenter --target "$(init_pid_of "$(container_name_of "$1")")" --net
}

# rate: prints the current bandwidth limit, or "none".
rate() {
    cat "$STATE/rate" 2>/dev/null || echo none
}

# limit RATE INTERFACE PREFIX...: PREFIX is a wrapper that runs tc in the namespace of INTERFACE.
limit() {
    local rate=$1 interface=$2
    shift 2
    if [ "$rate" = none ]; then
        "$@" tc qdisc delete dev "$interface" root 2>/dev/null || true
    else
        "$@" tc qdisc replace dev "$interface" root tbf rate "$rate" burst "$(burst "$rate")" latency 50ms
    fi
}

# burst RATE: prints the burst size in bytes. It covers 10 ms of traffic, the scheduling delay on a busy
# machine, and at least a few packets.
burst() {
    local bits=${1%%[kmg]bit}
    case $1 in
    *kbit) bits=$((bits * 1000)) ;;
    *mbit) bits=$((bits * 1000000)) ;;
    *gbit) bits=$((bits * 1000000000)) ;;
    esac
    echo $((bits / 800 > 5000 ? bits / 800 : 5000))
}
