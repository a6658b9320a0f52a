"""The advice about a store that has misdated backups, or that outlives its site."""

from __future__ import annotations

import asyncio
import dataclasses
import shutil
from typing import Any

import pytest

from blixard.client import AsyncClient
from blixard.model.vm_backup import backup_id
from blixard.reconcile.backup.create import take_backup
from blixard.reconcile.vm.restore import install_restored_files
from tests.support.clusters.operated import OperatedCluster
from tests.support.clusters.site import tree_state
from tests.support.runbook import command_blocks, run_blocks
from tests.support.vm.installer import installer_iso

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def frequent_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    for interval in ("FIRST_CHECK", "CHECK", "RECHECK"):
        monkeypatch.setattr(f"blixard.backups.monitor.{interval}_SECONDS", 1.0)


async def test_backup_with_a_future_date_is_replaced(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    ports = cluster["node1"].context.backup_ports
    next_year_ms = ports.now_ms() + 365 * 86_400_000
    ports = dataclasses.replace(ports, now_ms=lambda: next_year_ms)
    misdated = backup_id(next_year_ms, "")
    await take_backup(ports, cluster.vm("web").uuid, store="", backup_id=misdated)
    problem = await cluster.problem("backup_dated_in_future", "store/nas")
    assert misdated in await cluster.run_advice(problem)
    data = cluster.write("web", "second")
    await cluster.run("vm backup create web")
    await cluster.assert_backup_has("web", data)
    await cluster.run(f"vm backup delete web {misdated}")
    await cluster.until_cleared(problem)


async def save_state(cluster: OperatedCluster) -> None:
    await cluster.run(f"cluster backup {cluster.root}/cluster.state")
    shutil.copytree(cluster["node1"].data_dir / "pki", cluster.root / "safe/pki")


async def restore_state_on_new_host(cluster: OperatedCluster) -> None:
    await cluster["node1"].reinstall()
    await run_blocks(cluster, command_blocks("#recover-a-site-without-ansible")[1])


async def test_former_site_only_reads_until_it_takes_over(cluster: OperatedCluster) -> None:
    host, store = cluster["node1"], cluster.root / "nas"
    former_data = await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    await save_state(cluster)
    await host.power_off()
    shutil.copytree(host.data_dir, host.root / "former", ignore=shutil.ignore_patterns("permits"))
    await restore_state_on_new_host(cluster)
    await cluster.run("cluster recovery restore-vms")
    recovered_data = cluster.write("web", "recovered")
    backup = await cluster.client.backup_vm("web")

    await host.power_off()
    shutil.rmtree(host.data_dir)
    (host.root / "former").rename(host.data_dir)
    before = tree_state(store)
    await host.start()
    for refused in ("create web", f"delete web {backup.id}", "prune", "init nas"):
        assert "recovered on other hosts" in await cluster.run(f"vm backup {refused}", code=None)
    await cluster.assert_backup_has("web", recovered_data)
    assert tree_state(store) == before

    await cluster.follow("backup_store_taken_over", "store/nas")
    assert len(list((store / "incarnations").iterdir())) == 2
    await cluster.run("vm backup create web")
    await cluster.run("vm backup restore web --name latest")
    assert cluster.read("latest") == former_data


@pytest.mark.parametrize("change", ["delete db", "rename db db-old"])
async def test_recovery_does_not_mistake_a_vm_for_its_successor(
    cluster: OperatedCluster, change: str
) -> None:
    old_data = await cluster.add_vm("db")
    await cluster.run("vm backup create db")
    await save_state(cluster)
    await cluster.run("vm stop db")
    await cluster.run(f"vm {change}")
    await cluster.run("vm create db --image tiny --disk 2MiB --memory 64MiB")
    data = cluster.write("db", "successor")
    backup = await cluster.client.backup_vm("db")
    await restore_state_on_new_host(cluster)

    for option in ("", "--add db"):
        refusal = await cluster.run(f"cluster recovery restore-vms {option}", code=1)
        assert "0 of 1 VMs" in refusal and cluster.vm("db").state != "running"
    assert backup.id in await cluster.run("vm recovery-points db")
    assert f"'blixard vm {change}'" in refusal.replace("NEW_NAME", "db-old")
    await cluster.run(f"vm {change}")
    for _ in range(2):
        await cluster.run("cluster recovery restore-vms --add db")
    assert (cluster.vm("db").uuid, cluster.read("db")) == (backup.uuid, data)
    if "rename" in change:
        await cluster.assert_runs_with("db-old", old_data)


async def test_recovery_ejects_a_lost_image_after_a_slow_restore(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    (cluster.root / "setup.iso").write_bytes(installer_iso(b""))
    await cluster.client.upload_image(cluster.root / "setup.iso", "setup", "1")
    await cluster.add_vm("desk", "--cdrom setup")
    await cluster.run("vm backup create desk")
    await save_state(cluster)
    # The image is lost only after the restore, which would otherwise leave the drive empty.
    monkeypatch.setattr("blixard.scheduler.backup.restores.is_image_available", lambda *_: True)
    cluster["node1"].settings["node.name"] = "spare"
    await restore_state_on_new_host(cluster)
    update_vm, may_install = AsyncClient.update_vm, asyncio.Event()

    async def install_later(*arguments: Any) -> None:
        await may_install.wait()
        await install_restored_files(*arguments)

    async def update_first(*arguments: Any, **options: Any) -> object:
        try:
            return await update_vm(*arguments, **options)
        finally:
            may_install.set()

    monkeypatch.setattr("blixard.reconcile.vm.steps.install_restored_files", install_later)
    monkeypatch.setattr(AsyncClient, "update_vm", update_first)
    output = await cluster.run("cluster recovery restore-vms --hosts-are-off")
    assert "ejected the lost image setup" in output
    assert cluster.vm("desk").state == "running"
