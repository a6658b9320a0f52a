"""The rules that assign dedicated cores, and the plans and forecasts that count them."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.cpu import Topology
from blixard.model.errors import Code
from blixard.model.governing import Amounts, QuotaRecord, VmLimits
from blixard.model.ha import HaMode
from blixard.model.operation import PlannedWay, Unmovable
from blixard.model.placement import PlacementRules
from blixard.model.replicated import commands as c
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.vm import Power, VmState
from blixard.scheduler.backup.devices import omit_unavailable_devices
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.ha.forecast import forecast_host
from blixard.scheduler.replication.failover_fit import is_poor_failover_target
from blixard.state import codec
from blixard.state.cpus.inventory import shared_cpus
from blixard.state.cpus.requirements import shortage, start_blocker
from blixard.state.placement.capacity import node_capacity
from tests.support.clusters.ha_model import HaCluster
from tests.support.cpus import contested_cpus, topology


class CoreCluster(HaCluster):
    """Has the running VMs ``a`` and ``b`` on n1, and ``c`` on n2, all without dedicated cores."""

    def __init__(self, **topologies: Topology) -> None:
        super().__init__()
        for node, found in topologies.items():
            self.commit(ReportCpuTopology(topology=found), node)
        for name, node in (("a", "n1"), ("b", "n1"), ("c", "n2")):
            self.add_vm(name, node, replicas="", ha=HaMode.NONE)

    def change(self, name: str, power: Power | None = None, **fields: Any) -> str:
        """Change a VM, and return the message of a refusal."""
        vm = self.vm(name)
        spec = replace(vm.spec, **fields)
        body = c.ChangeVm(uuid=name, expect_revision=vm.revision, spec=spec, power=power)
        outcome = self.propose(body)
        assert not contested_cpus(self.state)
        return outcome.message

    def dedicate(self, name: str, vcpus: int = 1, **fields: Any) -> str:
        return self.change(name, dedicated_cpus=True, vcpus=vcpus, **fields)

    def cells(self, name: str) -> list[tuple[int, list[int]]]:
        """Return the host's NUMA node and the first CPU of each core, for each guest NUMA node."""
        (held,) = self.vm(name).cores or ()
        return [(cell.number, [core[0] for core in cell.cores]) for cell in held.cells]


def test_a_core_has_one_user_and_the_host_keeps_its_own() -> None:
    cluster = CoreCluster(n1=topology(3))
    assert shared_cpus(cluster.state, "n1") == ()
    assert not cluster.dedicate("a", 2)
    assert shared_cpus(cluster.state, "n1") == (0, 100)
    cluster.change("a", Power.STOPPED)
    cluster.report("a", VmState.STOPPED)
    assert "too few free cores" in cluster.dedicate("b")
    assert "too few free cores" in cluster.change("a", max_vcpus=3)
    assert "not reported" in cluster.dedicate("c")
    copy = replace(cluster.vm("b"), name="copy", uuid="copy", was_undeleted=True)
    copy = replace(copy, spec=cluster.vm("a").spec, cores=cluster.vm("a").cores)
    assert cluster.propose(c.CreateVm(vm=copy)).code is Code.CONFLICT
    decoded = codec.decode(codec.encode(cluster.state))
    for table in ("vms", "cpu_topologies", "core_users_by_node"):
        assert getattr(decoded, table) == getattr(cluster.state, table)
    assert not cluster.change("a", dedicated_cpus=False)
    assert not cluster.dedicate("b")


def test_a_vm_gets_one_numa_node_if_it_fits_and_keeps_its_shape_in_a_migration() -> None:
    cluster = CoreCluster(n1=topology(4, 3), n2=topology(2, 2), n3=topology(4))
    assert not cluster.dedicate("a", 2)
    assert cluster.cells("a") == [(1, [5, 6])]
    vm = cluster.vm("a")
    booted, off = (replace(vm, report=replace(vm.report, boot_revision=n)) for n in (1, 0))
    assert "spread over its NUMA nodes" in shortage(cluster.state, booted, "n2")
    assert not shortage(cluster.state, off, "n2")
    assert not cluster.dedicate("c", 2)
    assert cluster.cells("c") == [(0, [1]), (1, [3])]
    assert not shortage(cluster.state, cluster.vm("c"), "n3")


def test_memory_that_exceeds_a_numa_node_is_divided() -> None:
    cluster = CoreCluster(n1=topology(3, 3, memory_mib=600))
    assert "spread over" in cluster.dedicate("a", 1, memory_mib=1000)
    assert not cluster.dedicate("a", 2, memory_mib=1000)
    assert cluster.cells("a") == [(0, [1]), (1, [4])]


def test_dedicated_cores_are_not_overcommitted() -> None:
    cluster = CoreCluster(n1=topology(2))
    cluster.commit(c.SetPlacementRules(rules=PlacementRules(cpus_per_mille=4000)))
    before = node_capacity(cluster.state, "n1").most_vcpus
    assert not cluster.dedicate("a")
    assert node_capacity(cluster.state, "n1").most_vcpus == before - 2 * 4 + 1


def test_a_vm_does_not_start_without_its_cores() -> None:
    cluster = CoreCluster(n1=topology(2))
    assert not cluster.dedicate("a")
    cluster.commit(ReportCpuTopology(topology=topology(1)), "n1")
    assert "--no-dedicated-cpus" in start_blocker(cluster.vm("a"))
    cluster.commit(ReportCpuTopology(topology=topology(2)), "n1")
    assert not start_blocker(cluster.vm("a"))


def test_a_drain_counts_the_cores_of_earlier_steps() -> None:
    cluster = CoreCluster(n1=topology(3), n3=topology(2))
    assert not cluster.dedicate("a") and not cluster.dedicate("b")
    plan = plan_drain(cluster.state, "n1", BatchOptions(), unmovable=Unmovable.LEAVE, all_vms=True)
    steps = [(step.way is PlannedWay.LEAVE, step.target) for step in plan.body.operation.plan.steps]
    assert steps == [(False, "n3"), (True, "")]


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_failover_gets_the_reserved_core_as_forecast(is_shared: bool) -> None:
    cluster = CoreCluster(n1=topology(3), n2=topology(2))
    for name in ("db", "web"):
        (cluster.add_pool_vm if is_shared else cluster.add_vm)(name, dedicated_cpus=True)
    assert "reserved for the failover" in cluster.dedicate("c")
    assert is_poor_failover_target(cluster.state, cluster.vm("db"), "n3")
    db, web = forecast_host(cluster.state, "n1", cluster.state.clock_ms)
    assert (db.target, web.target) == ("n2", "") and "too few free cores" in web.reason
    cluster.fail("n1")
    assert cluster.seconds_until_failover("db")
    assert cluster.vm("db").cores_on("n2") and cluster.cells("db") == [(0, [1])]
    assert cluster.seconds_until_failover("web", limit=30) is None


def test_a_quota_allows_only_its_number_of_dedicated_cpus() -> None:
    cluster = CoreCluster(n1=topology(8))
    quota = QuotaRecord(tenant="default", limits=Amounts())
    cluster.commit(c.PutQuota(quota=quota))
    assert "quota dedicated_cpus of tenant default is 0" in cluster.dedicate("a")
    cluster.commit(c.PutQuota(quota=replace(quota, vm_limits=VmLimits(dedicated_cpus=3))))
    assert not cluster.dedicate("a", 2)
    assert "2 used, 2 more requested" in cluster.dedicate("b", max_vcpus=2)


def test_missing_cores_do_not_prevent_a_restore() -> None:
    cluster = CoreCluster(n1=topology(2))
    saved = replace(cluster.vm("a").spec, dedicated_cpus=True, vcpus=1)

    def restored(*nodes: str) -> tuple[bool, int]:
        spec, warnings = omit_unavailable_devices(cluster.state, saved, tenant="", nodes=nodes)
        return spec.dedicated_cpus, len(warnings)

    assert (restored("n2", "n1"), restored("n2")) == ((True, 0), (False, 1))
    cluster.commit(c.PutQuota(quota=QuotaRecord(tenant="default", limits=Amounts())))
    assert restored("n1") == (False, 1)
