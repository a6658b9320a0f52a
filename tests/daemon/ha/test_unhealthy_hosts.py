"""A hung hypervisor, a full data disk and a lost pool, between three daemons in one process."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.wiring import Daemon
from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.fake.domains import NO_SPACE_REASON
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.vm import Power, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskState
from blixard.reconcile.host import full_disk_loop, health_loop, pool_loop
from blixard.scheduler.ha.timings import HaTimings
from tests.daemon.ha.test_self_fencing import create_armed_vm
from tests.support.clusters.operated import OperatedCluster
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@dataclass
class Hosts:
    """Three nodes, and the replicated VM web1 on node2. The nodes in `full` have no free space."""

    root: Path
    client: AsyncClient
    daemons: dict[str, Daemon]
    full: set[str]
    uuid: str

    def backend(self, node: str) -> FakeBackend:
        runtime = self.daemons[node].runtime
        backend = runtime and runtime.node_ctx.hypervisor()
        assert isinstance(backend, FakeBackend)
        return backend

    async def until_faults(self, name: str, *faults: str) -> None:
        await until(
            self.client.nodes,
            f"{name} reports {faults}",
            holds=lambda reply: {node.name: node.faults for node in reply.nodes}[name] == faults,
        )

    async def until_running(self, name: str, *nodes: str) -> None:
        await until(
            lambda: self.client.vm(name),
            f"{name} runs on one of {nodes}",
            holds=lambda vm: vm.node in nodes and vm.status.state is VmState.RUNNING,
        )

    async def fill_disk(self) -> None:
        self.full.add("node2")
        await self.backend("node2").fail_disk_read(self.uuid, NO_SPACE_REASON)
        await until(
            self.client.ha_status,
            "web1 is down",
            holds=lambda status: "no space left" in status.vms[0].message,
        )


@pytest.fixture
async def hosts(
    new_cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Hosts]:
    full, statvfs = set[str](), os.statvfs

    def statvfs_of_node(path: Path) -> os.statvfs_result:
        stats = statvfs(path)
        is_full = full.intersection(str(path).split("/"))
        return os.statvfs_result((*stats[:3], 0, 0, *stats[5:])) if is_full else stats

    monkeypatch.setattr(os, "statvfs", statvfs_of_node)
    for loop in (health_loop, full_disk_loop, pool_loop):
        monkeypatch.setattr(loop, "INTERVAL_SECONDS", 0.2)
    monkeypatch.setattr(
        "blixard.daemon.cluster.leader_loops.timings_for_lease",
        lambda lease_ms, **settings: HaTimings(fault_grace_ms=0, next_node_ms=0),
    )
    await new_cluster.start_voters(3)
    root, client = new_cluster.root, new_cluster.client
    daemons = {name: host.daemon for name, host in new_cluster.hosts.items()}
    running = Hosts(root, client, daemons, full, await create_armed_vm(client, root, "node2"))
    await running.until_running("web1", "node2")
    yield running
    await client.set_ha_armed(False)
    await until(client.ha_status, holds=lambda status: not any(vm.armed for vm in status.vms))


async def test_guest_on_a_full_disk_resumes_or_is_recovered(hosts: Hosts) -> None:
    client = hosts.client
    plan = await client.migrate_vm("web1", "node3", dry_run=True)
    assert any("may stop protecting VM web1" in note for note in plan.notes)
    await client.set_ha_armed(False)
    await hosts.fill_disk()
    await hosts.until_faults("node2", health_loop.DISK_FULL)
    hosts.full.clear()
    await hosts.until_running("web1", "node2")
    # The node withdraws the guest's disk error later than its own fault. A withdrawal that arrived
    # after the next pause would briefly make the VM look healthy.
    runtime = hosts.daemons["node1"].runtime
    assert runtime is not None
    await until(lambda: "node2" not in runtime.node_ctx.state.health, "node2 reports no error")

    await hosts.fill_disk()
    with pytest.raises(BlixardError, match="run 'blixard vm recover web1'"):
        await client.migrate_vm("web1", "node3")
    await client.recover_vm("web1")
    await hosts.until_running("web1", "node1", "node3")
    (old_disk,) = await until(
        client.old_disks, holds=lambda disks: disks[0].state is OldDiskState.KEPT
    )
    assert not old_disk.split_brain_at_ms
    assert await hosts.backend("node2").observe(hosts.uuid) is None


async def test_vm_leaves_a_lost_pool_and_then_a_hung_hypervisor(hosts: Hosts) -> None:
    client, path = hosts.client, hosts.root / "shared"
    await client.delete_vm("web1", force=True)
    path.mkdir()
    await client.set_pool(PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True))
    await until(
        lambda: client.pool("nas"), holds=lambda pool: not any(n.problem for n in pool.nodes)
    )
    spec = VmSpec(name="db", image="tiny:1", memory_mib=128, pool="nas", ha=HaMode.RESTART)
    uuid = (await client.create_vm(spec, power=Power.RUNNING, on_node="node2")).uuid
    await hosts.until_running("db", "node2")
    await until(client.ha_status, holds=lambda status: status.vms[0].target == "node1")
    calls = set()

    def hang_once_the_vm_arrives(operation: str, called: str) -> BlixardError | None:
        calls.add(called)
        return BlixardError(Code.UNAVAILABLE, "timed out") if uuid in calls else None

    hosts.backend("node1").faults.failure = hang_once_the_vm_arrives
    for token in path.rglob("node2*"):
        token.unlink()
    await hosts.until_running("db", "node3")
    await hosts.until_faults("node1", health_loop.HYPERVISOR_DOWN)
    hosts.backend("node1").faults.failure = lambda operation, called: None
    await hosts.until_faults("node1")
    await until(client.old_disks, "both nodes have cleaned up", holds=lambda disks: not disks)


async def test_a_missing_bridge_is_reported_until_its_node_is_excluded(hosts: Hosts) -> None:
    async def is_listed() -> bool:
        problems = (await hosts.client.problems()).problems
        return any(problem.subject == "network/dmz" for problem in problems)

    hosts.backend("node3").faults.has_bridge = lambda name: False
    await hosts.client.set_network(NetworkSpec(name="dmz", bridge="br0"))
    await until(is_listed, "node3 reports the network")
    assert (await hosts.client.network("dmz")).unavailable.keys() == {"node3"}
    await hosts.client.set_network(NetworkSpec(name="dmz", bridge="br0", nodes=("node1", "node2")))
    assert not await is_listed()
