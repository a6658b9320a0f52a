"""What an operator does between a state restore and the return of a host."""

from __future__ import annotations

import shlex

import pytest

from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.state_restore import RaftRestore
from tests.support.remedies import advised_commands

pytestmark = pytest.mark.slow


@pytest.fixture
async def restore(cluster: OperatedCluster) -> RaftRestore:
    await cluster.add_hosts("node2")
    return RaftRestore(cluster)


async def test_requests_survive_or_are_listed(
    cluster: OperatedCluster, restore: RaftRestore
) -> None:
    data = {name: await cluster.add_vm(name, node="node2") for name in ("db", "gone", "kept")}
    await restore.save()
    for name in data:
        await cluster.run(f"vm update {name} --description before --add-label before=1")
    await cluster.run("vm update kept --deletion-protection")
    await restore.restore()
    update = "vm update db --deletion-protection --add-label after=1 --memory 256MiB --no-wait"
    assert "node2 may have a newer record" in await cluster.run(update)
    await cluster.run("vm delete gone kept --force --no-wait")
    await restore.bring_back("node2")

    await cluster.until(lambda: not (cluster.state.vm("gone") or cluster.vm("db").live_change))
    spec = cluster.vm("db").spec
    assert (spec.description, spec.deletion_protection, spec.memory_mib) == ("before", True, 256)
    assert {*spec.labels} == {"before", "after"} and cluster.vm("db").reboot_required
    (line,) = (await cluster.client.recovery_plan()).undecided
    assert "VM kept has undone requests since the restore: deletion." in line
    for name in ("db", "kept"):
        await cluster.assert_runs_with(name, data[name])


async def test_restored_vm_stays_in_use_only_if_it_was_started(
    cluster: OperatedCluster, restore: RaftRestore
) -> None:
    await restore.save()
    for name in ("started", "unused"):
        await cluster.add_vm(name, node="node2")
    await cluster.run("vm backup create --all")
    newer = {name: cluster.write(name, "newer") for name in ("started", "unused")}
    volume = cluster.state.volumes["started-data"].uuid
    await restore.restore()
    await cluster.run("vm backup restore unused --keep-identity")
    await cluster.run("vm backup restore started --keep-identity --start")
    await cluster.run("vm stop started")
    await restore.bring_back("node2")
    await cluster.assert_runs_with("unused", newer["unused"])
    assert "a second guest of VM started" in await cluster.run("vm start started")

    await cluster.run(f"unused delete {volume} --node node2", code=1)
    await cluster["node2"].backend.destroy(cluster.vm("started").uuid)
    await cluster.until(lambda: sum(len(o.paths) for o in cluster.state.old_disks.values()) == 4)
    paths = {old.node: old.paths for old in cluster.state.old_disks.values()}
    assert list(map(read_text, paths["node2"])) == newer["started"]


async def test_only_a_chosen_mac_can_be_a_duplicate(
    cluster: OperatedCluster, restore: RaftRestore
) -> None:
    await restore.save()
    await cluster.add_vm("db", node="node2")
    (mac,) = cluster.state.macs
    await restore.restore()
    assert "node2 has not joined" in await cluster.run("unused list")
    await cluster.add_vm("db")
    assert mac not in cluster.state.macs
    await cluster.run("vm stop db")
    await cluster.run(f"vm update db --nic network=user,mac={mac}")
    await cluster.run("vm backup create db")
    await restore.bring_back("node2")
    problem = await cluster.problem("duplicate_address", "vm/db")
    in_place = "vm backup restore db --replace"
    assert "give that VM another MAC" in await cluster.run(in_place, code=None)
    await cluster.run("vm update db --nic network=user,mac=52:54:00:00:00:77")
    await cluster.until_cleared(problem)
    await cluster.run(in_place)


async def test_split_brain_on_shared_disks_stays_listed(
    cluster: OperatedCluster, restore: RaftRestore
) -> None:
    await cluster.add_shared_pool()
    await cluster.run("vm create db --image tiny --memory 128MiB --pool shared --node node2")
    await cluster.run("vm backup schedule set often --all --every 1d --keep-last 2")
    await restore.save()
    await cluster.run("vm update db --description newer")
    await restore.restore()
    await cluster.run("cluster recovery restore-vms --hosts-are-off")
    await restore.bring_back("node2")
    (key,) = cluster.state.old_disks
    problem = await cluster.problem("split_brain", f"old-disk/{key}", "file systems")
    plan = await cluster.client.recovery_plan()
    assert "two guests may have written" in plan.undecided[0] and "(last 2)" in plan.deletions[0]
    await cluster.run(shlex.join(*advised_commands(plan.deletions[0])))
    assert key not in await cluster.run("vm recovery-points db")
    await cluster.run(f"vm recover db --old-disk {key} --force", code=1)
    await cluster.run_advice(problem)
    assert not cluster.state.old_disks and cluster.vm("db").state == "running"
