# shellcheck shell=bash
# The lab's Ceph cluster. The cluster runs on this machine, so no fault of a host affects it.

readonly CEPH_POOL=vms CEPH_KEY_FILE=/root/ceph.key

ceph_monitor() {
    echo "10.213.$(lab_number).1:3300"
}

do_ceph() {
    require_network
    step "[1/2]" "Ceph" "$STATE/log/ceph-1-cluster.log" start_ceph
    step "[2/2]" "hosts" "$STATE/log/ceph-2-hosts.log" prepare_hosts_for_ceph
    echo
    echo "Administer Ceph with: ceph --conf $STATE/ceph/ceph.conf status"
    echo "Before you create a pool with --ceph-secure, restart blixardd on each host."
    echo "Next: $SELF ssh node1 blixard pool create ceph --driver rbd --ceph-monitor $(ceph_monitor)" \
        "--ceph-pool $CEPH_POOL --ceph-user $CEPH_POOL --ceph-key-file $CEPH_KEY_FILE"
}

# Starts Ceph unless it runs. The OSD keeps its data in memory, so a cluster that has stopped is created again.
start_ceph() {
    if ! [ -s "$STATE/ceph/$CEPH_POOL.key" ] || ! timeout 20 ceph --conf "$STATE/ceph/ceph.conf" osd stat; then
        stop_ceph
        # The daemons must not inherit the lab's lock.
        scripts/ceph up "$STATE/ceph" "$(ceph_monitor)" 9<&-
        scripts/ceph add-rbd "$STATE/ceph" "$CEPH_POOL"
    fi
    summarise "pool $CEPH_POOL at $(ceph_monitor)"
}

prepare_hosts_for_ceph() {
    local host
    do_install ceph-common qemu-block-extra
    for host in $(hosts); do
        if [ "$(state_of "$host")" != running ]; then continue; fi
        in_host "$host" install -m 600 /dev/stdin "$CEPH_KEY_FILE" <"$STATE/ceph/$CEPH_POOL.key"
    done
    summarise "Ceph's client, and the key in $CEPH_KEY_FILE"
}

stop_ceph() {
    scripts/ceph down "$STATE/ceph"
}
