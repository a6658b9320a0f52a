"""The part of the benchmark `overlay` that times a change of a security group.

One node has all VMs, which is the worst case for its filters. The node has the real request
pipeline, log, control loop and nftables table. Each guest is a veth pair, and one is probed.
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import closing, suppress

from msgspec.structs import replace

from bench.common.many_vms import change_state, vm_record
from bench.report import CannotMeasure, Progress
from blixard.hypervisor.networks import tools
from blixard.hypervisor.security_groups.nftables import NftablesEnforcer
from blixard.model import requests as r
from blixard.model.replicated.records import VmRecord
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec, SecurityRule
from blixard.model.vm import NicSpec
from blixard.reconcile.host.security_group_loop import SecurityGroupLoop
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.cluster import ClusterState
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.network.nat import Host, nat_network
from tests.support.programs.daemon import scratch_directory

GROUP, HOST = "bench", "host-0"
FIRST_PORT, PROBE_SECONDS, TIMEOUT_SECONDS = 5000, 0.005, 60
CLOSED_SECONDS = 0.5
"""For how long a probe must stay away before a change, to show that the filter is in force."""


def measure(count: int, rounds: int, progress: Progress) -> list[float]:
    """Return for each round the seconds from the request until a packet passes the new rule."""
    vms = [_vm(number) for number in range(count)]
    macs = [vm.spec.nics[0].mac for vm in vms]
    with nat_network() as net:
        host = net.add_host()
        with host.entered():  # threads that start here inherit the namespace
            tools.run("ip", "link", "add", "br0", "up", "type", "bridge")
            source, target = (
                net.add_guest(host, "br0", f"10.20.0.1{n}", macs[n], tap=f"vnet{n}") for n in (0, 1)
            )
            idle = (
                f"link add vnet{n} address fe{macs[n][2:]} master br0 type veth peer name idle{n}"
                for n in range(2, count)
            )
            tools.run_batch("ip", list(idle))
            return asyncio.run(_measure(vms, source, target, rounds, progress))


def _vm(number: int) -> VmRecord:
    vm = vm_record(number)
    nics = (NicSpec(network="lan", mac=vm.spec.nics[0].mac),)
    return replace(vm, node=HOST, spec=replace(vm.spec, nics=nics, security_groups=(GROUP,)))


async def _measure(
    vms: list[VmRecord], source: Host, target: Host, rounds: int, progress: Progress
) -> list[float]:
    def populate(state: ClusterState) -> ClusterState:
        group = SecurityGroupRecord(spec=SecurityGroupSpec(name=GROUP), tenant="default")
        groups = state.security_groups.insert(GROUP, group)
        table = state.vms.update({vm.uuid: vm for vm in vms})
        return replace(state, vms=table, security_groups=groups)

    with scratch_directory() as root, closing(NftablesEnforcer()) as enforcer:
        node = InProcessNode(root)
        await node.start()
        await node.stop()
        change_state(root / "raft", populate)
        await node.start()
        loop = _start_loop(node, enforcer)
        try:
            await asyncio.to_thread(enforcer.sync)  # without the table, every probe would pass
            times = []
            for number in range(rounds + 1):
                times.append(await _change(node, source, target, FIRST_PORT + number))
                progress(f"rule change: {times[-1]:.3f} s")
            return times[1:]  # the first change includes one-time work, such as imports
        finally:
            await loop.close()
            await node.stop()


def _start_loop(node: InProcessNode, enforcer: NftablesEnforcer) -> SecurityGroupLoop:
    """Run the loop of the VMs' node. That node runs no other loop, so the guests need no QEMU."""
    node.backend.security_groups = enforcer
    unused = dict.fromkeys(
        (
            "read_index",
            "propose",
            "files",
            "images",
            "streams",
            "user_data",
            "volumes",
            "pools",
            "descriptions",
            "permits",
            "replicas",
            "gate",
            "now_ms",
        )
    )
    ports = ReconcilePorts(
        node=HOST,
        state=lambda: node.state,
        watch=node.node.consensus.watch,
        backend=node.backend,
        **unused,  # type: ignore[arg-type]
    )
    loop = SecurityGroupLoop(
        ports,
        export_path=node.root / "security-groups.nft",
        wake_vm=lambda _uuid: None,
        on_filtered=lambda _count: None,
        on_outdated=lambda _failed: None,
        on_failure=node.defects.append,
    )
    loop.start()
    loop.confirm()
    return loop


async def _change(node: InProcessNode, source: Host, target: Host, port: int) -> float:
    """Open `port` to the label of all VMs, and return the seconds until a datagram arrives."""
    rule = SecurityRule(protocol="udp", ports=str(port), label="stage=production")
    request = r.SetSecurityGroupRequest(spec=SecurityGroupSpec(name=GROUP, ingress=(rule,)))
    with source.entered():
        sender = socket.socket(type=socket.SOCK_DGRAM)
    with target.entered():
        receiver = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with sender, receiver:
        receiver.bind(("", port))

        async def passes(seconds: float) -> bool:
            sender.sendto(b"probe", (target.address, port))
            await asyncio.sleep(seconds)
            with suppress(BlockingIOError):
                return bool(receiver.recv(10))
            return False

        if await passes(CLOSED_SECONDS):
            raise CannotMeasure(f"port {port} is open before its rule exists")
        start = time.monotonic()
        await node.call("SecurityGroupService/SetSecurityGroup", request)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not await passes(PROBE_SECONDS):
                pass
        return time.monotonic() - start
