#!/bin/sh
# Looks after the etcd that the Ansible role blixard.core.etcd has set up.
#
#   blixard-etcd ctl ARGUMENTS...   etcdctl, with this host's certificate
#   blixard-etcd backup KEEP        save a snapshot of this member, and keep the newest KEEP
#
# The other commands are steps of the roles.
set -eu
umask 077
export LC_ALL=C

FILES=/etc/blixard/etcd
DATA=/var/lib/etcd/blixard
BACKUPS=/var/backups/blixard-etcd
# Whom a member without data begins with. It is gone after a boot, so a member that has lost its data
# never founds a second etcd.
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

# patiently SECONDS COMMAND...: until it succeeds. etcd has no event for "elected" or "caught up".
patiently() {
    end=$(($(date +%s) + $1))
    shift
    until said=$("$@" 2>&1); do
        if [ "$(date +%s)" -ge "$end" ]; then fail "$(echo "$said" | tail -n 3)"; fi
        sleep 1
    done
    echo "$said"
}

truth() {
    if "$@" >/dev/null 2>&1; then echo true; else echo false; fi
}

# --- What is on this host

own_address() {
    device=$(ip -4 route show default | sed -n 's/.* dev \([^ ]*\).*/\1/p' | head -n 1)
    ip -o address show ${device:+dev "$device"} scope global | sed -n 's/.* inet6\{0,1\} \([^/ ]*\).*/\1/p' | head -n 1
}

is_fresh() {
    openssl x509 -in "$FILES/$1.pem" -noout -checkend $YEAR_SECONDS
}

# survey HOST NODE_DATA [ADDRESS]: as JSON. It changes nothing.
survey() {
    # shellcheck source=/dev/null
    release=$(. /etc/os-release && echo "${VERSION_ID:-999}")
    cat <<END
{"host": "$1", "address": "${3:-$(own_address)}", "release": ${release%%.*},
 "trusts": "$(sha256sum $FILES/ca.pem 2>/dev/null | cut -d' ' -f1)", "signs": $(truth ls $FILES/ca.key $FILES/ca.pem),
 "client_fresh": $(truth is_fresh client), "member_fresh": $(truth is_fresh member),
 "url": "$(sed -n 's/^ETCD_ADVERTISE_CLIENT_URLS=//p' $FILES/member.env 2>/dev/null)",
 "has_data": $(truth test -d $DATA/member), "other_etcd": $(truth test -d /var/lib/etcd/default/member),
 "is_node": $(truth test -d "$2/pki")}
END
}

# --- Certificates. A host's own keys never leave it.

# need_key NAME
need_key() {
    if [ -s "$FILES/$1.key" ]; then return; fi
    key=$(openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256)
    echo "$key" | put "$FILES/$1.key" 600
}

# put FILE MODE: standard input, whole or not at all.
put() {
    cat >"$1.new"
    chmod "$2" "$1.new"
    sync "$1.new"
    mv "$1.new" "$1"
}

authority() {
    need_key ca
    certificate=$(openssl req -new -x509 -key $FILES/ca.key -days $((3 * DAYS)) -subj "/CN=Blixard etcd CA" \
        -addext keyUsage=critical,keyCertSign)
    echo "$certificate" | put $FILES/ca.pem 644
}

# request client NAME | request member
request() {
    need_key "$1"
    if [ "$1" = member ]; then chown etcd "$FILES/$1.key"; fi
    openssl req -new -key "$FILES/$1.key" -subj "/CN=${2:-$MEMBER_NAME}"
}

# sign client | sign member ADDRESS: the request on standard input.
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

# A line for each: id, started or unstarted, name, peer URL, client URL, whether it is a learner.
list() {
    ctl member list 2>/dev/null || fail "etcd does not answer at ${ETCDCTL_ENDPOINTS:-$(cat $FILES/endpoints)}"
}

list_if_well() {
    ctl get /blixard-health >/dev/null 2>&1 || fail "no majority of etcd's members answers"
    list
}

# drop ID: etcd refuses while its members have not been connected for some seconds.
drop() {
    patiently 60 drop_once "$1" >/dev/null
}

drop_once() {
    members=$(list) || return 1
    if echo "$members" | grep -q "^$1,"; then ctl member remove "$1"; fi
}

# admit NAME PEER_URL: as a learner, which costs no majority if it never starts. Prints whom it begins with.
# What is left of an earlier member there, or of an interrupted run, goes first.
admit() {
    members=$(patiently 60 list)
    for id in $(echo "$members" | awk -F ', ' -v name="$1" -v url="$2" \
        '$3 == name || $4 == url || $2 == "unstarted" {print $1}'); do
        drop "$id"
    done
    added=$(patiently 60 ctl member add "$1" --learner --peer-urls "$2")
    echo "$added" | sed -n 's/^ETCD_INITIAL_CLUSTER="\(.*\)"$/\1/p'
}

# begin new|existing MEMBERS: the first start of this member.
begin() {
    set_aside
    trap 'rm -f $FIRST_START' EXIT
    printf 'ETCD_INITIAL_CLUSTER_STATE=%s\nETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_TOKEN=%s\n' \
        "$1" "$2" "$(openssl rand -hex 8)" >$FIRST_START
    start
}

start() {
    systemctl --quiet enable etcd.service
    systemctl start etcd.service || fail "etcd does not start: $(journalctl -q -o cat -n 5 -u etcd.service)"
}

set_aside() {
    systemctl stop etcd.service
    if [ -d $DATA ]; then mv $DATA "$DATA.before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
}

# promote PEER_URL: once it has caught up.
promote() {
    patiently 300 promote_once "$1" >/dev/null
}

promote_once() {
    members=$(list) || return 1
    id=$(echo "$members" | awk -F ', ' -v url="$1" '$4 == url && $6 == "true" {print $1}')
    if [ -n "$id" ]; then ctl member promote "$id"; fi
}

# expel NAME [--dry-run]: says so where NAME was a member.
expel() {
    members=$(patiently 60 list_if_well)
    id=$(echo "$members" | awk -F ', ' -v name="$1" '$3 == name {print $1}')
    if [ -z "$id" ]; then return; fi
    if [ "$(echo "$members" | grep -c ', false$')" -eq 1 ] && echo "$members" | grep -q "^$id,.*, false$"; then
        fail "$1 is the only member of etcd: raise blixard_etcd_members, and run blixard.core.bootstrap first"
    fi
    if [ $# -eq 1 ]; then drop "$id"; fi
    echo "$1 is a member of etcd"
}

# leave NODE_DATA: this host was removed. With its keys it could go on writing the cluster's log.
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

# spare COUNT SECONDS: waits until a majority is left without so many members, this one among them.
spare() {
    members=$(patiently "$2" list)
    voters=$(echo "$members" | grep -c ', false$')
    if [ "$1" -gt $(((voters - 1) / 2)) ]; then
        fail "etcd has $voters members, and decides nothing while $1 of them are away: take fewer hosts at once," \
            "add members, or accept that with blixard_without_majority"
    fi
    others=$(echo "$members" | awk -F ', ' -v own="$(setting NAME)" '$6 == "false" && $3 != own {print $5}')
    patiently "$2" answer $((voters / 2 + $1)) "$others" >/dev/null
}

# answer COUNT URLS: whether so many of them are well.
answer() {
    silent='' well=0
    for url in $2; do
        if (ETCDCTL_ENDPOINTS=$url ctl get /blixard-health >/dev/null 2>&1); then
            well=$((well + 1))
        else
            silent="$silent $url"
        fi
    done
    [ "$well" -ge "$1" ] || fail "etcd cannot do without this member while these do not answer:$silent"
}

setting() {
    sed -n "s/^ETCD_$1=//p" $FILES/member.env
}

# well SECONDS: waits until this member has what the others have decided.
well() {
    patiently "$1" ctl_own get /blixard-health >/dev/null
}

# Starts it anew where its settings are newer than its process, and says so. With fewer than three members
# there is no way but a short pause.
refresh() {
    if [ -z "$(find $FILES/member.env /etc/systemd/system/etcd.service.d/blixard.conf -newer /run/blixard-etcd)" ]; then
        return
    fi
    if [ "$(list | grep -c ', false$')" -ge 3 ]; then spare 1 120; fi
    systemctl restart etcd.service
    well 120
    echo "started anew"
}

# --- Backups

backup() {
    [ "$1" -ge 1 ] || fail "backup: keep at least 1, not $1"
    mkdir -p $BACKUPS
    exec 9<$BACKUPS
    flock 9
    trap 'rm -f $BACKUPS/unfinished*' EXIT
    # A member that is cut off would save an old state, and push good backups out.
    well 300
    ctl_own snapshot save $BACKUPS/unfinished >/dev/null
    file=$BACKUPS/etcd-$(date -u +%Y%m%dT%H%M%SZ).db
    mv $BACKUPS/unfinished "$file"
    sync $BACKUPS
    find $BACKUPS -name 'etcd-*.db' | sort -r | tail -n +$(($1 + 1)) | xargs -r rm
    echo "$file"
}

# unpack FILE: beside the data in use. It checks the file's hash.
unpack() {
    [ -f "$1" ] || fail "there is no file $1 on $(uname -n); its backups are in $BACKUPS"
    [ -f $FILES/member.env ] || fail "$(uname -n) is no member of etcd: copy the file to one"
    rm -rf $DATA.restored
    peer=$(setting INITIAL_ADVERTISE_PEER_URLS)
    said=$(ETCDCTL_API=3 "$(command -v etcdutl || echo etcdctl)" snapshot restore "$1" --data-dir $DATA.restored \
        --name "$(setting NAME)" --initial-cluster "$(setting NAME)=$peer" --initial-advertise-peer-urls "$peer" \
        --initial-cluster-token "$(openssl rand -hex 8)" 2>&1) || {
        rm -rf $DATA.restored
        why=$(echo "$said" | grep -m 1 -i '^error\|^panic' || echo "$said" | tail -n 1)
        case $why in *sha256*) why="its checksum is wrong" ;; esac
        fail "$1 is no whole backup of etcd: $why"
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
    unpack | set_aside | restore)
    shift
    "$command" "$@"
    ;;
members) patiently 120 list_if_well ;;
take-key) put $FILES/ca.key 600 ;;
*)
    sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p;}' "$0" >&2
    exit 2
    ;;
esac
