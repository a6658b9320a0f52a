# shellcheck shell=bash
# The output of `scripts/lab status`.

do_status() {
    local host cuts format='%-7s %-13s %-8s %-21s %-9s %s\n'
    cuts=$(cuts)
    query_roles
    # shellcheck disable=SC2059 # the format is the table's
    {
        printf "$format" HOST ADDRESS STATE BLIXARD DEBIAN FAULTS
        for host in $(hosts); do
            printf "$format" "$host" "$(address_of "$host")" "$(state_of "$host")" "$(cat "$STATE/hosts/$host/role")" \
                "$(cat "$STATE/hosts/$host/release" 2>/dev/null || echo -)"                 "$(faults_of "$host" "$cuts")"
        done
    } | sed 's/ *$//'
    describe_nat
    if [ "$(rate)" != none ]; then echo "bandwidth limit per host and direction: $(rate)"; fi
}

# query_roles: queries all nodes in parallel and writes each reply to a file.
query_roles() {
    local host
    for host in $(hosts); do role_of "$host" >"$STATE/hosts/$host/role" & done
    wait
}

role_of() {
    if [ "$(state_of "$1")" != running ]; then
        echo -
    elif ! in_host "$1" test -e /usr/bin/blixardd; then
        echo "not installed"
    else
        in_host "$1" timeout 10 python3 - <scripts/lib/lab/ask_node 2>/dev/null || echo "no answer"
    fi
}

# faults_of HOST CUTS: describes the network partitions that affect HOST, and counts its watchdog resets.
faults_of() {
    local from to both=() out=() in=()
    while read -r from to; do
        if [ "$from" = "$1" ] && grep -qx "$to $from" <<<"$2"; then
            both+=("$to")
        elif [ "$from" = "$1" ]; then
            out+=("$to")
        elif [ "$to" = "$1" ] && ! grep -qx "$to $from" <<<"$2"; then
            in+=("$from")
        fi
    done <<<"$2"
    {
        if [ ${#both[@]} -gt 0 ]; then echo "cut from ${both[*]}"; fi
        if [ ${#out[@]} -gt 0 ]; then echo "cannot send to ${out[*]}"; fi
        if [ ${#in[@]} -gt 0 ]; then echo "cannot receive from ${in[*]}"; fi
        if [ -f "$STATE/hosts/$1/resets" ]; then echo "watchdog resets: $(wc -l <"$STATE/hosts/$1/resets")"; fi
    } | paste -sd, | sed 's/,/, /g'
}
