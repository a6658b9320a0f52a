"""The advice about backups whose dates or names are misleading."""

from __future__ import annotations

import dataclasses

import pytest

from blixard.model.vm_backup import backup_id
from blixard.reconcile.backup.create import take_backup
from tests.support.clusters.operated import OperatedCluster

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
