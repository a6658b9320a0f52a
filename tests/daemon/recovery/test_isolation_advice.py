"""The upgrade step that isolates existing VMs."""

from __future__ import annotations

from tests.support.clusters.operated import OperatedCluster


async def test_an_existing_vm_is_isolated(cluster: OperatedCluster) -> None:
    data = await cluster.add_vm("web", "--isolation none")
    await cluster.add_vm("on-nat", "--isolation none --nic network=nat")
    problem = await cluster.problem("vms_not_isolated", "tenant/default")
    assert problem.summary.endswith(": web")
    await cluster.follow("vms_not_isolated", "tenant/default")
    await cluster.assert_runs_with("web", data)
    assert cluster.vm("web").restart_fields == ("isolation",)

    await cluster.run("vm update on-nat --isolation standard")
    assert not cluster.vm("on-nat").reboot_required
