"""What an operator does between a state restore and the return of a host."""

from __future__ import annotations

import pytest

from tests.support.clusters.operated import OperatedCluster, read_text
from tests.support.clusters.state_restore import RaftRestore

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
    volume = f"volume-{cluster.state.volumes['started-data'].uuid}"
    await restore.restore()
    await cluster.run("vm backup restore unused --keep-identity")
    await cluster.run("vm backup restore started --keep-identity --start")
    await cluster.run("vm stop started")
    await restore.bring_back("node2")
    await cluster.assert_runs_with("unused", newer["unused"])
    assert "a second guest of VM started" in await cluster.run("vm start started")

    assert volume not in await cluster.run("vm adopt --list", node="node2")
    assert "second copy" in await cluster.run(f"vm discard {volume}", node="node2", code=None)
    await cluster["node2"].backend.destroy(cluster.vm("started").uuid)
    await cluster.until(lambda: sum(len(o.paths) for o in cluster.state.old_disks.values()) == 4)
    paths = {old.node: old.paths for old in cluster.state.old_disks.values()}
    assert list(map(read_text, paths["node2"])) == newer["started"]


async def test_reused_name_gets_another_mac(cluster: OperatedCluster, restore: RaftRestore) -> None:
    await restore.save()
    await cluster.add_vm("db", node="node2")
    await restore.restore()
    await cluster.add_vm("db")
    await restore.bring_back("node2")
    assert len(cluster.state.macs) == len(cluster.state.vms) == 2
