# shellcheck shell=bash
# Hosts behind NAT. Each such host has its own router (see the script `router`), which accepts only SSH
# connections from this machine.

# All sites use the same private network, as home and office routers often do.
readonly PRIVATE_ADDRESS=192.168.0.2
declare -A REQUESTED_NAT=() # the NAT type for each host that --nat names

# read_nat_option HOST[=TYPE],...
read_nat_option() {
    local entry entries
    IFS=, read -ra entries <<<"$1"
    for entry in "${entries[@]}"; do
        if ! [[ $entry =~ ^(node[1-9][0-9]?)(=(port-preserving|symmetric|none))?$ ]]; then
            usage "--nat $entry: expected a host such as node2, optionally with =port-preserving, =symmetric or =none"
        fi
        REQUESTED_NAT[${BASH_REMATCH[1]}]=${BASH_REMATCH[3]:-port-preserving}
    done
}

# nat_of HOST: port-preserving, symmetric or none.
nat_of() {
    cat "$STATE/hosts/$1/nat" 2>/dev/null || echo none
}

# store_nat_types: records the types from --nat, which apply from each host's next boot.
store_nat_types() {
    local host
    for host in "${!REQUESTED_NAT[@]}"; do
        if [ ! -d "$STATE/hosts/$host" ]; then fail "--nat: this lab has no host $host" "one of: $(hosts | xargs)"; fi
        if [ "${REQUESTED_NAT[$host]}" = "$(nat_of "$host")" ]; then continue; fi
        if [ "$(state_of "$host")" != off ]; then fail "the NAT of $host can change only while the host is off" "$SELF kill $host"; fi
        echo "${REQUESTED_NAT[$host]}" >"$STATE/hosts/$host/nat"
    done
}

# own_address_of HOST: prints the address of the host's own interface.
own_address_of() {
    if [ "$(nat_of "$1")" = none ]; then address_of "$1"; else echo "$PRIVATE_ADDRESS"; fi
}

# gateway_setting_of HOST: prints the line for systemd-networkd that routes through the host's router, if any.
gateway_setting_of() {
    if [ "$(nat_of "$1")" != none ]; then echo "Gateway=${PRIVATE_ADDRESS%.*}.1"; fi
}

# network_wrapper_of HOST: prints, one word per line, a wrapper that runs a command in the network namespace
# whose bridge `lab` the host connects to.
network_wrapper_of() {
    if [ "$(nat_of "$1")" = none ]; then
        printf '%s\n' nsenter --net="$STATE/net"
    else
        printf '%s\n' unshare --net scripts/lib/lab/router "$STATE/net" "$(port_of "$1")" "$(address_of "$1")" \
            "$PRIVATE_ADDRESS" "$(nat_of "$1")"
    fi
}

# describe_nat: prints one line for each host behind NAT.
describe_nat() {
    local host
    for host in $(hosts); do
        if [ "$(nat_of "$host")" != none ]; then echo "behind a $(nat_of "$host") NAT: $host ($PRIVATE_ADDRESS)"; fi
    done
}
