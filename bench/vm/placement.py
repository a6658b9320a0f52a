"""Placement of a new VM among 1,000 nodes with 100,000 VMs, compared with the cost of its commit.

Both run as in a daemon that is the cluster's only member, with its log on this host's disk. The
measure is CPU time. For a commit it is summed over all threads.
"""

from __future__ import annotations

import asyncio
import os
import time
from statistics import median

from msgspec.structs import replace
from rpds import HashTrieMap

from bench.common.many_vms import change_state, vm_record
from bench.report import Progress, Report, Target
from blixard.model.host_cpu import HostOffer
from blixard.model.image import ImageFormat
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.vm import DesiredState, Power, VmSpec, VmState
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.security.secretbox import SecretBox
from blixard.services.base.generated_values import with_generated_values
from blixard.state.cluster import ClusterState
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.programs.daemon import scratch_directory
from tests.support.vm.cpus import cpu, machines

NODES = 1000
VMS = 100_000
IMAGE_REPLICAS = 100
GROUP_SIZE = 5
"""The number of VMs in each anti-affinity group."""
KINDS = ("anywhere", "apart")


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    times = asyncio.run(_measure(100 if quick else 400, progress))
    medians = {name: median(found) * 1e3 for name, found in times.items()}
    return Report(
        name="place",
        runs=len(times["commit"]),
        results={
            "nodes": NODES,
            "vms": VMS,
            **{f"{name}_cpu_ms_median": value for name, value in medians.items()},
        },
        targets=tuple(
            Target(
                what=f"CPU time of a placement ({name}), relative to a commit",
                value=medians[name] / medians["commit"],
                op="<",
                target=1.0,
            )
            for name in KINDS
        ),
    )


async def _measure(count: int, progress: Progress) -> dict[str, list[float]]:
    """Return the CPU seconds of each placement, by kind, and of each commit."""
    times: dict[str, list[float]] = {name: [] for name in (*KINDS, "commit")}
    with scratch_directory() as root:
        node = InProcessNode(root)
        await node.start(serve=False)
        await node.stop()
        progress(f"creating a cluster state with {NODES} nodes and {VMS} VMs")
        change_state(root / "raft", _populate_state)
        await node.start(serve=False)
        try:
            for name in KINDS:
                progress(f"creating {count} VMs: {name}")
                for at in range(count):
                    rules = PlacementSpec(
                        apart=(f"web-{at // GROUP_SIZE}",) if name == "apart" else ()
                    )
                    await _create(node, f"{name}-{at}", rules, times[name], times["commit"])
        finally:
            await node.stop()
    return times


async def _create(
    node: InProcessNode,
    name: str,
    rules: PlacementSpec,
    placements: list[float],
    commits: list[float],
) -> None:
    spec = VmSpec(name=name, image="debian:13", placement=rules)
    desired = DesiredVm(
        spec=spec, given=given_fields(spec, ()), state=DesiredState.STARTED, preferred_node="host-0"
    )
    began = time.thread_time()  # other threads may still be busy with the last commit
    planned = plan_vm(node.state, desired)
    placements.append(time.thread_time() - began)
    assert planned.body is not None
    body = with_generated_values(planned.body, _BOX, os.urandom)
    began = time.process_time()
    outcome = await node.propose(body)
    commits.append(time.process_time() - began)
    assert outcome.code is None, outcome


_BOX = SecretBox(bytes(32))


def _populate_state(state: ClusterState) -> ClusterState:
    """Return the state with nodes that are almost equally loaded."""
    offer = HostOffer(machines=machines("debian12"), cpu=cpu("cascade_lake"))
    nodes = [
        NodeRecord(
            name=f"host-{at}",
            cpus=64,
            memory_mib=512 * 1024 + at,
            level=FEATURE_LEVEL,
            accelerator="kvm",
            offer=offer,
        )
        for at in range(NODES)
    ]
    image = ImageRecord(
        name="debian",
        version="13",
        sha256="5" * 64,
        format=ImageFormat.QCOW2,
        size_bytes=2**30,
        virtual_size_bytes=20 * 2**30,
        holders=tuple(sorted(node.name for node in nodes[:: NODES // IMAGE_REPLICAS])),
    )
    return replace(
        state,
        level=FEATURE_LEVEL,
        nodes=HashTrieMap({node.name: node for node in nodes}),
        images=HashTrieMap({image.key: image}),
        vms=HashTrieMap({vm.uuid: vm for vm in map(_running_vm, range(VMS))}),
    )


def _running_vm(number: int) -> VmRecord:
    report = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1)
    return replace(
        vm_record(number),
        node=f"host-{number % NODES}",
        power=Power.RUNNING,
        power_generation=1,
        report=report,
    )
