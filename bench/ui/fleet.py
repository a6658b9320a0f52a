"""Builds a daemon with thousands of VMs in a few seconds, for the cases of the ``ui`` benchmark.

Most VMs are inserted into the stopped daemon's state, on nodes that are only records. A few VMs run
on the daemon's fake backend, so that they can change and have usage.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from bench.common.many_vms import HOSTS, change_state, vm_record
from blixard.client import Client
from blixard.model.cluster import Role
from blixard.model.placement import PlacementRules
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.vm import Power, VmSpec, VmState, WaitCondition
from blixard.state.cluster import ClusterState
from tests.support.programs.daemon import DaemonProcess, scratch_directory

LOCAL_VMS = 30
"""About one screen of the VM list. Their names sort before those of the other VMs."""
REPLICATED_EVERY = 10
"""Every tenth inserted VM has a replica. The status of such a VM is the most costly to track."""

_WITHOUT_FAILURE_DETECTION = """
from blixard.reconcile.cluster.liveness_loop import LivenessLoop
async def check_nodes(loop):
    pass
LivenessLoop._check_nodes = check_nodes
"""
"""The inserted nodes have no daemons, so the leader would mark all of them as unreachable."""


class Fleet(NamedTuple):
    """A running daemon, an admin's token, and the names of the VMs that run on the daemon."""

    daemon: DaemonProcess
    token: str
    local_vms: list[str]


@contextmanager
def fleet(vms: int) -> Iterator[Fleet]:
    """Yield a daemon whose cluster has `vms` VMs in total, at least `LOCAL_VMS`."""
    with scratch_directory() as root, closing(DaemonProcess(root)) as daemon:
        daemon.start()
        names = [f"api-{number:02d}" for number in range(LOCAL_VMS)]
        with Client(daemon.endpoint) as client:
            token = client.create_token("bench", Role.ADMIN)
            _start_local_vms(client, root, names)
        daemon.stop()
        change_state(daemon.data_dir / "raft", partial(_with_remote_vms, count=vms - LOCAL_VMS))
        daemon.prelude = _WITHOUT_FAILURE_DETECTION
        daemon.start()
        yield Fleet(daemon, token, names)


def _start_local_vms(client: Client, root: Path, names: list[str]) -> None:
    (disk := root / "disk.raw").write_bytes(b"disk".ljust(2**20))
    client.set_placement_rules(PlacementRules(enforced=False), ["enforced"])
    client.upload_image(disk, "debian", "13", tenant="shared")
    for name in names:
        client.create_vm(VmSpec(name=name, image="debian:13", memory_mib=128), power=Power.RUNNING)
    for name in names:
        client.wait_vm(name, [WaitCondition.RUNNING])


def _with_remote_vms(state: ClusterState, count: int) -> ClusterState:
    """Return the state with more nodes and VMs. Loading the snapshot rebuilds the indexes."""
    (local,), (image,) = state.nodes.values(), state.images.values()
    hosts = (
        replace(local, name=f"host-{number}", cpus=128, memory_mib=2**20) for number in range(HOSTS)
    )
    records = (_remote_vm(number, image.sha256) for number in range(count))
    return replace(
        state,
        nodes=state.nodes.update({host.name: host for host in hosts}),
        vms=state.vms.update({vm.uuid: vm for vm in records}),
    )


def _remote_vm(number: int, image_sha256: str) -> VmRecord:
    now_ms, address = time.time_ns() // 1_000_000, f"10.0.{number // 250}.{number % 250 + 1}"
    vm = replace(
        vm_record(number),
        image_sha256=image_sha256,
        power=Power.RUNNING,
        report=VmReport(state=VmState.RUNNING, addresses=(address,)),
        created_at_ms=now_ms,
        since_ms=now_ms,
    )
    if number % REPLICATED_EVERY:
        return vm
    replica = StandbyRecord(node=f"host-{(number + 1) % HOSTS}", checkpoint="c", taken_at_ms=now_ms)
    spec = replace(vm.spec, protect=Protect(copies=1, every_seconds=3600))
    return replace(vm, spec=spec, standbys=(replica,))
