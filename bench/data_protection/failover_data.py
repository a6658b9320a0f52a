"""One failover of a VM with written data, and its new replica after the failed host has returned.

Only two of the three hosts may run the VM, so the new replica has to wait for the failed host.
"""

from __future__ import annotations

import os
import random
import re
import ssl
import time
from typing import NamedTuple
from urllib.request import Request, urlopen

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.model.ha import HaMode, HaState
from blixard.model.placement import PlacementSpec
from blixard.model.standby import Protect
from blixard.model.verification import VerificationState
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.support.waiting import is_unavailable, wait_until
from tests.system.lab.ha.cluster import Guest, HaCluster, restart_daemon, set_unit_options
from tests.system.lab.moves.cluster import NAMES

SURVIVOR, VICTIM, LEADER = NAMES
CHANGED_PERCENT = 1
_FIRST_MIB = 1
"""The guest's image and its own writes are below this offset."""
_CHUNK_MIB = 64
_WRITES_PER_CALL = 200
_TIMEOUT_SECONDS = 3600.0


class Round(NamedTuple):
    """The figures of one failover. All but the first two are 0 for an empty disk.

    :param planned_seconds: the estimate of ``ha plan``.
    :param verified_seconds: from the guest's start until its disk is verified.
    :param protected_seconds: from the start of the failed host until the VM is protected again.
    :param sent_ratio: the bytes sent for the new replica, relative to the written data.
    """

    seconds: float
    planned_seconds: int
    verified_seconds: float = 0
    protected_seconds: float = 0
    sent_ratio: float = 0


def label_hosts(cluster: HaCluster) -> None:
    """Label the two hosts that may run the VM."""
    cluster.reset()
    for host in (cluster.hosts[SURVIVOR], cluster.hosts[VICTIM]):
        set_unit_options(host, "blixardd", "labels", "Environment=BLIXARD_NODE_LABELS=pair=yes")
        restart_daemon(host)


def fail_over(cluster: HaCluster, data_mib: int) -> Round:
    """Measure one round with that much data on the root disk."""
    cluster.reset()
    guest = _protected_guest(cluster, data_mib)
    cluster.make_leader(LEADER)
    planned = cluster.status(guest).failover_seconds
    _evict_replica(cluster, guest)
    cluster.wait_renewal(VICTIM)
    lost_at = time.time()
    cluster.lab("kill", VICTIM)
    (first,) = cluster.wait_failover([guest])
    result = Round(first.seen_at - lost_at, planned)
    if data_mib:
        sent_before = _sent_bytes(cluster)
        _change_blocks(cluster, guest, data_mib)
        verified_at = _wait_verified(cluster)
        returned_at = time.time()
        cluster.repair()
        _wait_protected(cluster, guest)
        result = result._replace(
            verified_seconds=verified_at - first.seen_at,
            protected_seconds=time.time() - returned_at,
            sent_ratio=(_sent_bytes(cluster) - sent_before) / (data_mib * MIB),
        )
        cluster.wait_old_disks([guest])
    cluster.check_record()
    return result


def _protected_guest(cluster: HaCluster, data_mib: int) -> Guest:
    (guest,) = cluster.create_guests(
        [VICTIM],
        ha=False,
        power=Power.STOPPED,
        disk_mib=_FIRST_MIB + data_mib,
        placement=PlacementSpec(node_labels={"pair": "yes"}),
    )
    cluster.client.wait_vm(guest.name, [WaitCondition.STOPPED])
    # Patterns are as costly as random data, because replication neither compresses nor compares
    # blocks at different offsets.
    writes = [
        f"--cmd=write -P {number % 254 + 1} {_FIRST_MIB + at}M {_CHUNK_MIB}M"
        for number, at in enumerate(range(0, data_mib, _CHUNK_MIB))
    ]
    disk = f"/var/lib/blixard/vms/{guest.uuid}/root.qcow2"
    cluster.hosts[VICTIM].run("qemu-io", *writes, "--cmd=flush", disk, seconds=_TIMEOUT_SECONDS)
    cluster.client.start_vm(guest.name)
    cluster.wait_counting([guest])
    spec = VmSpec(name=guest.name, ha=HaMode.RESTART, protect=Protect(copies=1))
    cluster.client.update_vm(spec, update_mask=("ha", "protect"))
    _wait_protected(cluster, guest)
    # A long initial transfer ends with a lag, which could exceed max_loss at the power loss.
    wait_until(
        lambda: cluster.status(guest),
        "the replica is recent",
        holds=lambda status: status.target and status.loss_seconds < status.max_loss_seconds / 2,
        poll_seconds=1,
    )
    return guest


def _evict_replica(cluster: HaCluster, guest: Guest) -> None:
    """Drop the replica from the page cache, where a production replica would not be either."""
    directory = cluster.hosts[SURVIVOR].path(f"/var/lib/blixard/standby/{guest.uuid}")
    for path in directory.glob("disk-*"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _change_blocks(cluster: HaCluster, guest: Guest, data_mib: int) -> None:
    """Overwrite randomly chosen blocks through the running guest's QEMU."""
    blocks = range(_FIRST_MIB * MIB, (_FIRST_MIB + data_mib) * MIB, BLOCK_BYTES)
    device = "/machine/peripheral/virtio-disk0/virtio-backend"
    commands = [
        f"qemu-monitor-command --hmp {guest.uuid} "
        f"""'qemu-io -d {device} "write -P 255 {offset} {BLOCK_BYTES}"'"""
        for offset in random.Random(0).sample(blocks, -(-len(blocks) * CHANGED_PERCENT // 100))
    ]
    for start in range(0, len(commands), _WRITES_PER_CALL):
        script = ";".join(commands[start : start + _WRITES_PER_CALL])
        output = cluster.hosts[SURVIVOR].run("virsh", script, seconds=_TIMEOUT_SECONDS)
        assert not output.strip(), f"a write failed: {output}"


def _wait_verified(cluster: HaCluster) -> float:
    """Return the time at which the verification passed."""
    (event,) = wait_until(
        lambda: cluster.audit("report_verification"),
        "the disk is verified",
        _TIMEOUT_SECONDS,
        ignore=is_unavailable,
        poll_seconds=1,
    )
    assert f"verification={VerificationState.PASSED}" in event.fields, f"unexpected result: {event}"
    return event.at_ms / 1000


def _wait_protected(cluster: HaCluster, guest: Guest) -> None:
    wait_until(
        lambda: cluster.status(guest),
        "the VM is protected",
        _TIMEOUT_SECONDS,
        holds=lambda status: status.state is HaState.PROTECTED,
        ignore=is_unavailable,
        poll_seconds=1,
    )


def _sent_bytes(cluster: HaCluster) -> float:
    access = cluster.env.environment
    request = Request(
        f"https://{cluster.hosts[SURVIVOR].address}:8001/metrics",
        headers={"Authorization": f"Bearer {access['BLIXARD_TOKEN']}"},
    )
    context = ssl.create_default_context(cafile=access["BLIXARD_CA_FILE"])
    with urlopen(request, context=context, timeout=60) as response:
        (value,) = re.findall(rb"(?m)^blixard_standby_sent_bytes_total (\S+)", response.read())
    return float(value)
