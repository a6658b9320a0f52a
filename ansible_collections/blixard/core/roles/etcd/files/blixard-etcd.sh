#!/bin/sh
# Manages the etcd that the Ansible role blixard.core.etcd has set up.
#
#   blixard-etcd ctl ARGUMENTS...   etcdctl, with this host's certificate
#   blixard-etcd backup KEEP        save a snapshot of this member, and keep the newest KEEP
#
# The other commands are used internally by the roles.
set -eu
umask 077
export LC_ALL=C

FILES=/etc/blixard/etcd
DATA=/var/lib/etcd/blixard
BACKUPS=/var/backups/blixard-etcd
# The initial cluster settings for a member without data. The file disappears on reboot, so a member
# that has lost its data never creates a second etcd cluster.
FIRST_START=/run/blixard-etcd.env
OWN=https://127.0.0.1:2379
MEMBER_NAME=blixard-etcd-member
DAYS=3650
YEAR_SECONDS=31536000

fail() {
    echo "blixard-etcd: $*" >&2
    exit 1
}

ctl() {
    ETCDCTL_API=3 ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS:-$(cat $FILES/endpoints)} \
        etcdctl --cacert $FILES/ca.pem --cert $FILES/client.pem --key $FILES/client.key "$@"
}

ctl_own() {
    (ETCDCTL_ENDPOINTS=$OWN ctl "$@")
}

# retry SECONDS COMMAND...: run a command until it succeeds. etcd has no event for "elected" or
# "caught up".
retry() {
    end=$(($(date +%s) + $1))
    shift
    until output=$("$@" 2>&1); do
        if [ "$(date +%s)" -ge "$end" ]; then fail "$(echo "$output" | tail -n 3)"; fi
        sleep 1
    done
    echo "$output"
}

json_bool() {
    if "$@" >/dev/null 2>&1; then echo true; else echo false; fi
}

# --- Host inspection

own_address() {
    device=$(ip -4 route show default | sed -n 's/.* dev \([^ ]*\).*/\1/p' | head -n 1)
    ip -o address show ${device:+dev "$device"} scope global | sed -n 's/.* inet6\{0,1\} \([^/ ]*\).*/\1/p' | head -n 1
}

is_fresh() {
    openssl x509 -in "$FILES/$1.pem" -noout -checkend $YEAR_SECONDS
}

# survey HOST NODE_DATA [ADDRESS]: print the host's etcd status as JSON, without changing anything.
survey() {
    # shellcheck source=/dev/null
    release=$(. /etc/os-release && echo "${VERSION_ID:-999}")
    cat <<END
{"host": "$1", "address": "${3:-$(own_address)}", "release": ${release%%.*},
 "trusts": "$(sha256sum $FILES/ca.pem 2>/dev/null | cut -d' ' -f1)", "signs": $(json_bool ls $FILES/ca.key $FILES/ca.pem),
 "client_fresh": $(json_bool is_fresh client), "member_fresh": $(json_bool is_fresh member),
 "url": "$(sed -n 's/^ETCD_ADVERTISE_CLIENT_URLS=//p' $FILES/member.env 2>/dev/null)",
 "has_data": $(json_bool test -d $DATA/member), "other_etcd": $(json_bool test -d /var/lib/etcd/default/member),
 "is_node": $(json_bool test -d "$2/pki")}
END
}

# --- Certificates. A host's private keys never leave the host.

# ensure_key NAME
ensure_key() {
    if [ -s "$FILES/$1.key" ]; then return; fi
    key=$(openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256)
    echo "$key" | put "$FILES/$1.key" 600
}

# put FILE MODE: write standard input to a file atomically.
put() {
    cat >"$1.new"
    chmod "$2" "$1.new"
    sync "$1.new"
    mv "$1.new" "$1"
}

authority() {
    ensure_key ca
    certificate=$(openssl req -new -x509 -key $FILES/ca.key -days $((3 * DAYS)) -subj "/CN=Blixard etcd CA" \
        -addext keyUsage=critical,keyCertSign)
    echo "$certificate" | put $FILES/ca.pem 644
}

# request client NAME | request member
request() {
    ensure_key "$1"
    if [ "$1" = member ]; then chown etcd "$FILES/$1.key"; fi
    openssl req -new -key "$FILES/$1.key" -subj "/CN=${2:-$MEMBER_NAME}"
}

# sign client | sign member ADDRESS: sign the certificate request on standard input.
sign() {
    extensions=$(mktemp)
    trap 'rm -f "$extensions"' EXIT
    case ${2:-} in *:*) kind=IP ;; *[!0-9.]*) kind=DNS ;; *) kind=IP ;; esac
    if [ "$1" = client ]; then
        echo extendedKeyUsage=clientAuth
    else
        printf 'extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:127.0.0.1,%s:%s\n' $kind "$2"
    fi >"$extensions"
    openssl x509 -req -CA $FILES/ca.pem -CAkey $FILES/ca.key -set_serial "0x$(openssl rand -hex 16)" -days $DAYS \
        -extfile "$extensions"
}

# --- Members

# Print one line per member: ID, started or unstarted, name, peer URL, client URL, whether it is a
# learner.
list() {
    ctl member list 2>/dev/null || fail "etcd is unreachable at ${ETCDCTL_ENDPOINTS:-$(cat $FILES/endpoints)}"
}

list_if_healthy() {
    ctl get /blixard-health >/dev/null 2>&1 || fail "etcd has no quorum"
    list
}

# drop ID: remove a member. etcd refuses until its members have been connected for several seconds.
drop() {
    retry 60 drop_once "$1" >/dev/null
}

drop_once() {
    members=$(list) || return 1
    if echo "$members" | grep -q "^$1,"; then ctl member remove "$1"; fi
}

# admit NAME PEER_URL: add a learner, which does not affect quorum if it never starts, and print its
# initial cluster. Leftovers of an earlier member or of an interrupted run are removed first.
admit() {
    members=$(retry 60 list)
    for id in $(echo "$members" | awk -F ', ' -v name="$1" -v url="$2" \
        '$3 == name || $4 == url || $2 == "unstarted" {print $1}'); do
        drop "$id"
    done
    added=$(retry 60 ctl member add "$1" --learner --peer-urls "$2")
    echo "$added" | sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"$/\1/p'
}

# begin new|existing MEMBERS: start this member for the first time.
begin() {
    set_aside
    trap 'rm -f $FIRST_START' EXIT
    printf 'ETCD_INITIAL_CLUSTER_STATE=%s\nETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_TOKEN=%s\n' \
        "$1" "$2" "$(openssl rand -hex 8)" >$FIRST_START
    start
}

start() {
    systemctl --quiet enable etcd.service
    systemctl start etcd.service || fail "etcd failed to start: $(journalctl -q -o cat -n 5 -u etcd.service)"
}

set_aside() {
    systemctl stop etcd.service
    if [ -d $DATA ]; then mv $DATA "$DATA.before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
}

# promote PEER_URL: make a learner a voter once it has caught up.
promote() {
    retry 300 promote_once "$1" >/dev/null
}

promote_once() {
    members=$(list) || return 1
    id=$(echo "$members" | awk -F ', ' -v url="$1" '$4 == url && $6 == "true" {print $1}')
    if [ -n "$id" ]; then ctl member promote "$id"; fi
}

# expel NAME [--dry-run]: remove a member. Prints a line only if NAME was a member.
expel() {
    members=$(retry 60 list_if_healthy)
    id=$(echo "$members" | awk -F ', ' -v name="$1" '$3 == name {print $1}')
    if [ -z "$id" ]; then return; fi
    if [ "$(echo "$members" | grep -c ', false$')" -eq 1 ] && echo "$members" | grep -q "^$id,.*, false$"; then
        fail "$1 is the only member of etcd: raise blixard_etcd_members, and run blixard.core.bootstrap first"
    fi
    if [ $# -eq 1 ]; then drop "$id"; fi
    echo "$1 is a member of etcd"
}

# leave NODE_DATA: clean up a removed host, whose keys would still allow it to write to the
# cluster's log.
leave() {
    systemctl --quiet disable --now blixardd.service
    if [ -f $FILES/member.env ]; then
        systemctl --quiet disable --now etcd.service blixard-etcd-backup.timer
        set_aside
    fi
    kept=$1/removed-$(date -u +%Y%m%dT%H%M%SZ)
    for part in "$1/pki" "$1/etcd"; do
        if [ -d "$part" ]; then mkdir -p "$kept" && mv "$part" "$kept/"; fi
    done
    rm -rf $FILES
    rm -f /etc/ansible/facts.d/blixard_etcd.fact
}

# --- Restarts

# spare COUNT SECONDS: wait until etcd has quorum without COUNT members, including this member.
spare() {
    members=$(retry "$2" list)
    voters=$(echo "$members" | grep -c ', false$')
    if [ "$1" -gt $(((voters - 1) / 2)) ]; then
        fail "etcd has $voters members, and loses quorum while $1 of them are down: process fewer hosts at once," \
            "add members, or accept this with blixard_without_majority"
    fi
    others=$(echo "$members" | awk -F ', ' -v own="$(setting NAME)" '$6 == "false" && $3 != own {print $5}')
    retry "$2" require_healthy $((voters / 2 + $1)) "$others" >/dev/null
}

# require_healthy COUNT URLS: fail unless at least COUNT of the members are healthy.
require_healthy() {
    unreachable='' healthy=0
    for url in $2; do
        if (ETCDCTL_ENDPOINTS=$url ctl get /blixard-health >/dev/null 2>&1); then
            healthy=$((healthy + 1))
        else
            unreachable="$unreachable $url"
        fi
    done
    [ "$healthy" -ge "$1" ] || fail "etcd needs this member for quorum while these are unreachable:$unreachable"
}

setting() {
    sed -n "s/^ETCD_$1=//p" $FILES/member.env
}

# well SECONDS: wait until this member has caught up.
well() {
    retry "$1" ctl_own get /blixard-health >/dev/null
}

# Print the settings files that are newer than the member's process. A stopped member has none.
outdated() {
    [ ! -e /run/blixard-etcd ] ||
        find $FILES/member.env /etc/systemd/system/etcd.service.d/blixard.conf -newer /run/blixard-etcd
}

# Restart the member if its settings are newer than its process, and print a line if so. With fewer
# than three members, a short outage is unavoidable.
refresh() {
    if [ -z "$(outdated)" ]; then
        return
    fi
    if [ "$(list | grep -c ', false$')" -ge 3 ]; then spare 1 120; fi
    systemctl restart etcd.service
    well 120
    echo "restarted"
}

# --- Backups

backup() {
    [ "$1" -ge 1 ] || fail "backup: keep at least 1, not $1"
    mkdir -p $BACKUPS
    exec 9<$BACKUPS
    flock 9
    trap 'rm -f $BACKUPS/unfinished*' EXIT
    # A partitioned member would save stale state and displace good backups.
    well 300
    ctl_own snapshot save $BACKUPS/unfinished >/dev/null
    file=$BACKUPS/etcd-$(date -u +%Y%m%dT%H%M%SZ).db
    mv $BACKUPS/unfinished "$file"
    sync $BACKUPS
    find $BACKUPS -name 'etcd-*.db' | sort -r | tail -n +$(($1 + 1)) | xargs -r rm
    echo "$file"
}

# unpack FILE: verify a backup's hash and unpack it next to the live data.
unpack() {
    [ -f "$1" ] || fail "there is no file $1 on $(uname -n); its backups are in $BACKUPS"
    [ -f $FILES/member.env ] || fail "$(uname -n) is not a member of etcd: copy the file to a member"
    rm -rf $DATA.restored
    peer=$(setting INITIAL_ADVERTISE_PEER_URLS)
    output=$(ETCDCTL_API=3 "$(command -v etcdutl || echo etcdctl)" snapshot restore "$1" --data-dir $DATA.restored \
        --name "$(setting NAME)" --initial-cluster "$(setting NAME)=$peer" --initial-advertise-peer-urls "$peer" \
        --initial-cluster-token "$(openssl rand -hex 8)" 2>&1) || {
        rm -rf $DATA.restored
        why=$(echo "$output" | grep -m 1 -i '^error\|^panic' || echo "$output" | tail -n 1)
        case $why in *sha256*) why="its checksum is wrong" ;; esac
        fail "$1 is not a valid etcd backup: $why"
    }
    chown -R etcd: $DATA.restored
}

restore() {
    set_aside
    mv $DATA.restored $DATA
    start
}

command=${1:-}
case $command in
ctl | backup | survey | authority | request | sign | admit | begin | promote | expel | leave | spare | well | refresh | \
    outdated | unpack | set_aside | restore)
    shift
    "$command" "$@"
    ;;
members) retry 120 list_if_healthy ;;
take-key) put $FILES/ca.key 600 ;;
*)
    sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p;}' "$0" >&2
    exit 2
    ;;
esac
