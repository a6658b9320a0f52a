"""Dedicated CPUs on complete daemons: the other guests make room, also after a migration."""

from __future__ import annotations

import pytest

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.reconcile.host import cpu_loop
from tests.support.clusters.operated import OperatedCluster
from tests.support.cpus import topology

pytestmark = pytest.mark.slow


async def until_pinned(cluster: OperatedCluster, name: str, placement: CpuPlacement) -> None:
    vm = cluster.vm(name)
    await cluster.until(lambda: cluster[vm.node].backend.cpu_placements.get(vm.uuid) == placement)


async def test_a_vm_migrates_to_a_host_on_which_its_cpu_is_taken(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cpu_loop, "REPORT_SECONDS", 0.1)
    await cluster.add_hosts("node2")
    for host in cluster.hosts.values():
        host.backend.topology = topology(3)
    await cluster.until(lambda: len(cluster.state.cpu_topologies) == 2)
    await cluster.add_vm("web")
    await cluster.add_vm("db", "--dedicated-cpus --cpu-weight 200 --cpu-limit 0.5")
    await cluster.add_vm("rival", "--dedicated-cpus", node="node2")
    await until_pinned(cluster, "web", CpuPlacement(shared_cpus=(0, 2, 100, 102)))

    await cluster.run("vm migrate db --to node2")
    await until_pinned(cluster, "db", CpuPlacement(cores=((2, 102),), shared_cpus=(0, 100)))
    await until_pinned(cluster, "rival", CpuPlacement(cores=((1, 101),), shared_cpus=(0, 100)))
    await until_pinned(cluster, "web", CpuPlacement())
    assert not cluster.vm("db").reboot_required
    assert "too few free cores" in await cluster.run(
        "vm create third --image tiny --node node2 --dedicated-cpus", code=None
    )
    await cluster.run("quota set default --dedicated-cpus 2 --max-cpu-limit 1.5")
    listing = await cluster.run("quota list")
    assert "2 of 2" in listing and "1.5 CPUs" in listing
