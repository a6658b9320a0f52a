"""Runs a Ceph cluster on the lab's own hosts, with Debian's packages and units."""

from __future__ import annotations

import json
import uuid

from blixard.model.pool import PoolSpec
from blixard.model.pool_drivers import PoolDriver
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import LabEnvironment
from tests.system.lab.moves.host import Host

POOL = "vms"
SECONDS = 900
HOLD_FILE = "/etc/ceph/hold-osd"
"""While this file exists, the host boots without its OSD."""

_CONFIGURATION = """\
[global]
fsid = {fsid}
mon host = {monitors}
ms bind msgr1 = false
keyring = /etc/ceph/keyring
mon data avail crit = 0
mgr module path = /var/empty
bluestore block size = 4294967296
osd class dir = /usr/lib/x86_64-linux-gnu/rados-classes
osd mclock skip benchmark = true
osd pool default pg num = 8
[osd]
public addr = {address}
cluster addr = {address}
"""
_KEYS = """
cd /mnt/shared
add() { ceph-authtool ceph-keyring --gen-key --name "$@"; }
add mon. --create-keyring --cap mon 'allow *'
add client.admin --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'
for id in 0 1 2; do
    add mgr.m$id --cap mon 'profile mgr' --cap osd 'allow *'
    add osd.$id --cap mon 'profile osd' --cap mgr 'profile osd' --cap osd 'allow *'
done
"""
_MONITOR = """
install -o ceph -m 600 /mnt/shared/ceph-keyring /etc/ceph/keyring
mkdir -p /var/empty /var/lib/ceph/mon/ceph-m$1 /var/lib/ceph/mgr/ceph-m$1
ceph-mon -i m$1 --mkfs --monmap /mnt/shared/ceph-monmap
chown -R ceph: /var/lib/ceph /var/log/ceph
systemctl enable --now ceph.target ceph-mon.target ceph-mgr.target ceph-mon@m$1 ceph-mgr@m$1
"""
_OSD = f"""
mkdir -p /var/lib/ceph/osd/ceph-$1 /etc/systemd/system/ceph-osd@.service.d
ceph osd create $2 $1
ceph-osd -i $1 --mkfs --osd-uuid $2
chown -R ceph: /var/lib/ceph /var/log/ceph
cd /etc/systemd/system/ceph-osd@.service.d
printf '[Unit]\\nConditionPathExists=!{HOLD_FILE}\\n' >hold.conf
systemctl enable --now ceph-osd.target ceph-osd@$1
"""


def install_ceph(env: LabEnvironment) -> None:
    """Give each host a monitor, a manager and an OSD, and add a pool with three copies."""
    client, first, hosts = env.cluster_client, env.first, list(env.hosts.values())
    if any(pool.spec.name == POOL for pool in client.pools()):
        return
    env.lab("install", "ceph-mon", "ceph-mgr", "ceph-osd", "qemu-block-extra")
    fsid, monitors = uuid.uuid4(), tuple(f"{host.address}:3300" for host in hosts)
    members = " ".join(f"--addv m{n} '[v2:{monitor}]'" for n, monitor in enumerate(monitors))
    _shell(first, f"{_KEYS}monmaptool --create --clobber --fsid {fsid} {members} ceph-monmap")
    addresses = ",".join(f"v2:{monitor}" for monitor in monitors)
    for number, host in enumerate(hosts):
        text = _CONFIGURATION.format(fsid=fsid, monitors=addresses, address=host.address)
        host.path("/etc/ceph/ceph.conf").write_text(text)
        _shell(host, _MONITOR, number)
    for number, host in enumerate(hosts):
        _shell(host, _OSD, number, uuid.uuid4())
    _shell(first, f"ceph osd pool create {POOL}; rbd pool init {POOL}")
    capabilities = f"mon 'profile rbd' osd 'profile rbd pool={POOL}'"
    key = _shell(first, f"ceph auth get-or-create-key client.{POOL} {capabilities}")
    spec = PoolSpec(
        name=POOL,
        shared=True,
        driver=PoolDriver.RBD,
        ceph_monitors=monitors,
        ceph_pool=POOL,
        ceph_user=POOL,
    )
    wait_until(lambda: _is_clean(first), "Ceph has three copies of all data", SECONDS)
    client.set_pool(spec, ceph_key=key.strip())
    wait_until(
        lambda: not any(node.problem for node in client.pool(POOL).nodes),
        "all nodes can use the pool",
        SECONDS,
    )


def _is_clean(host: Host) -> bool:
    states = json.loads(_shell(host, "ceph status --format=json"))["pgmap"]["pgs_by_state"]
    return [state["state_name"] for state in states] == ["active+clean"]


def _shell(host: Host, script: str, *arguments: object) -> str:
    return host.run("sh", "-ec", script, "sh", *map(str, arguments), seconds=SECONDS)
