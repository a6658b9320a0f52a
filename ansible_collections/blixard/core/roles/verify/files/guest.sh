#!/bin/sh
# The commands that the role runs in a test guest: guest.sh FUNCTION [ARGUMENT...]
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

# retry ATTEMPTS COMMAND...
retry() {
    attempts=$1
    shift
    until "$@" >/dev/null 2>&1; do
        attempts=$((attempts - 1))
        [ "$attempts" -gt 0 ] || return 1
        sleep 1
    done
}

# Prints the checksum of the test data, which lies behind the boot partition. Bypasses the guest's cache.
read_data() {
    dd if=/dev/vda bs=1M skip=120 count=4 iflag=direct 2>/dev/null | md5sum
}

# Writes new test data, and prints its checksum.
write_data() {
    head -c 4194304 /dev/urandom >/tmp/data
    dd if=/tmp/data of=/dev/vda bs=1M seek=120 conv=fsync 2>/dev/null || fail "the guest cannot write to its disk"
    checksum=$(md5sum </tmp/data)
    [ "$(read_data)" = "$checksum" ] || fail "the guest read other data than it had written"
    echo "$checksum"
}

# link_up MAC: sets $interface. An interface of the previous network may still exist.
link_up() {
    retry 30 sh -c "grep $1 /sys/class/net/*/address" || fail "the guest got no network interface"
    interface=$(grep -l "$1" /sys/class/net/*/address | tail -n 1 | cut -d/ -f5)
    ip address flush dev "$interface"
    ip link set "$interface" up
}

# request_lease MAC
request_lease() {
    link_up "$1"
    udhcpc -i "$interface" -s /bin/true -n -q -t 20 -T 1 >/dev/null 2>&1 || fail "the guest got no address by DHCP"
}

# set_address MAC ADDRESS MTU
set_address() {
    link_up "$1"
    ip link set "$interface" mtu "$3"
    ip address add "$2/16" dev "$interface"
}

# ping_peers MTU ADDRESS...: prints each address, and the largest packets that reach it: full, small or none.
ping_peers() {
    payload=$(($1 - 28))
    shift
    for address; do
        # A bridge with STP forwards only after 30 seconds.
        if ! retry 18 ping -c 1 -W 1 "$address"; then
            echo "$address none"
        elif retry 3 ping -c 1 -W 2 -s "$payload" "$address"; then
            echo "$address full"
        else
            echo "$address small"
        fi &
    done
    wait
}

# serve_echo MAC ADDRESS MTU: accepts only one connection, so the peer cannot hide a lost connection with a new one.
serve_echo() {
    set_address "$@"
    setsid nc -l -p 7 -e cat </dev/null >/dev/null 2>&1 &
}

# open_connection ADDRESS: exchanges lines with serve_echo in the background.
open_connection() {
    retry 18 ping -c 1 -W 1 "$1" || fail "the guests cannot reach each other"
    printf '%s\n' '#!/bin/sh' 'while echo ping && read -r reply; do : >/tmp/replied; usleep 300000; done' >/tmp/client
    chmod +x /tmp/client
    setsid nc "$1" 7 -e /tmp/client </dev/null >/dev/null 2>&1 &
    await_reply
}

await_reply() {
    rm -f /tmp/replied
    retry 30 test -e /tmp/replied || fail "the TCP connection to the guest carries no data"
}

"$@"
