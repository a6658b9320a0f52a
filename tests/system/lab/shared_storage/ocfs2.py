"""Two nodes that mount OCFS2 from an iSCSI target on a third host."""

from __future__ import annotations

import shlex
import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from blixard.client.blocking import Client
from tests.support.clusters.lab import Lab
from tests.support.clusters.redfish import system_uuid
from tests.system.lab.ha.cluster import STORE, STORE_PATH, Guest, HaCluster
from tests.system.lab.ha.guest import DAY_SECONDS
from tests.system.lab.ha.record import Entry
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host
from tests.system.lab.shared_storage.kernels import SERVER, SURVIVOR, VICTIM, KernelCluster

NODES = (SURVIVOR, VICTIM)
LUN = "/var/lun"
_TARGET = "iqn.2026-01.example.blixard:vms"

_SET_UP_TARGET = f"""
truncate --size 8G {LUN}
mkfs.ocfs2 --quiet -T vmstore --node-slots 2 -J size=8M --label vms {LUN}
tgtadm --lld iscsi --mode target --op new --tid 1 --targetname {_TARGET}
tgtadm --lld iscsi --mode logicalunit --op new --tid 1 --lun 1 --backing-store {LUN}
tgtadm --lld iscsi --mode target --op bind --tid 1 --initiator-address ALL
"""

# These hosts have no udev, so systemd would never see the device of an entry in /etc/fstab.
# /srv holds the local pool, and must not be on hostfs.
_MOUNT_UNIT = f"""\
[Unit]
Requires=o2cb.service iscsid.service
After=o2cb.service iscsid.service
Before=blixardd.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=modprobe --all iscsi_tcp sd_mod
ExecStart=iscsiadm --mode discovery --type sendtargets --portal {SERVER} --login
ExecStart=sh -c "until [ -b /dev/sda ]; do sleep 1; done"
ExecStart=mount -t ocfs2 -o noatime /dev/sda /mnt/shared
ExecStart=mount --bind /var/srv /srv

[Install]
WantedBy=multi-user.target
"""

_SET_UP_NODE = f"""
systemctl --quiet disable --now tgt
sed -i s/O2CB_ENABLED=false/O2CB_ENABLED=true/ /etc/default/o2cb
mkdir -p /var/srv {STORE_PATH} /etc/systemd/system/blixardd.service.d
sed -i "s/^#hardware_id = .*/hardware_id = '$hardware_id'/" /etc/blixard/blixard.toml
cd /etc/systemd/system
printf '[Service]\\nEnvironment=BLIXARD_BACKUP_STORES={STORE}={STORE_PATH}\\n' \
    >blixardd.service.d/store.conf
echo '{_MOUNT_UNIT}' >san.service
systemctl --quiet enable --now san
systemctl restart blixardd
"""


def set_up_ocfs2(lab: Lab) -> None:
    """Export a disk from the server, and let both nodes mount it now and at every boot."""
    lab("install", "ocfs2-tools", "open-iscsi", "tgt", "fence-agents-redfish")
    lab.run_on(SERVER, f"set -e; {_SET_UP_TARGET}")
    members = "; ".join(f"o2cb add-node --ip {Host(lab, n).address} ocfs2 {n}" for n in NODES)
    for node in NODES:
        script = f"hardware_id={system_uuid(node)}; o2cb add-cluster ocfs2; {members}"
        lab.run_on(node, f"set -e; {script}; {_SET_UP_NODE}")


@dataclass(frozen=True)
class _SshHost:
    cluster: KernelCluster
    name: str

    def run(self, *command: str) -> str:
        return self.cluster.run(self.name, shlex.join(command))


class ClusterOverSsh(HaCluster):
    """The part of `HaCluster` that the pool tests without faults use.

    This machine cannot read the files or enter the namespaces of a host with its own kernel.
    """

    def __init__(self, cluster: KernelCluster) -> None:
        self.hosts = {name: _SshHost(cluster, name) for name in NAMES}
        self.guests = []
        self._cluster = cluster
        self._entries = defaultdict[str, set[Entry]](set)

    @property
    def client(self) -> Client:
        """The client of the first node."""
        return self._cluster.client

    def start_guests(self, nodes: Iterable[str], *, ha: bool = True, **fields: Any) -> list[Guest]:
        """Start guests without the loopback filter, which the hosts' kernel cannot provide."""
        return super().start_guests(nodes, ha=ha, allow_host_loopback=True, **fields)

    def lines(self, guest: Guest) -> list[Entry]:
        """Return the lines on the guest's current node, and those that earlier calls have read."""
        vm = self.client.vm(guest.name)
        lines = self._cluster.lines(vm, vm.node)
        now = int(time.time())
        for time_of_day, uptime, counter in lines:
            second = time_of_day + round((now - time_of_day) / DAY_SECONDS) * DAY_SECONDS
            self._entries[guest.uuid].add(Entry(second, vm.node, uptime, counter, second))
        return sorted(self._entries[guest.uuid])
