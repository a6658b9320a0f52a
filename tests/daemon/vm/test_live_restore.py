"""Live restores among complete daemons: the CLI, the modules, and the work that has to wait."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.fake import content
from blixard.hypervisor.host.live_disks import overlay_path
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.vm import DiskSpec
from blixard.reconcile.live_copy import session
from blixard.reconcile.live_copy.source import CopyJob
from blixard.reconcile.replication.plan import is_current
from blixard.services.backup.live_source import BackupSource
from blixard.services.views.ha import vm_ha
from tests.daemon.replication.test_failover_and_restore import (
    REPLICATED,
    Pair,
    detect_failure_quickly,
    pair,
)
from tests.daemon.vm.test_lost_disks import contents, lose, paths
from tests.support.remedies import advised_commands, find

__all__ = ["pair"]
pytestmark = pytest.mark.slow
WAITING = "the live restore of VM db has to finish first"


@pytest.fixture
def outage(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The errors of the background copy, which continues once the list is empty."""
    errors, copy = ["the store is away"], BackupSource.copy

    async def copy_unless_away(source: BackupSource, job: CopyJob) -> None:
        if errors:
            raise BlixardError(Code.UNAVAILABLE, errors[0])
        await copy(source, job)

    monkeypatch.setattr(BackupSource, "copy", copy_unless_away)
    monkeypatch.setattr(session, "RETRY_SECONDS", (0.2,))
    return errors


async def test_advice_and_waiting_work(pair: Pair, outage: list[str]) -> None:
    await pair.vm("db", "node2", protect=REPLICATED, disks=(DiskSpec("data", 4),))
    await pair.run("vm backup create db")
    await pair.run("vm stop db")
    # A report of the replica that is committed after the restore would list that replica again.
    await pair.until(lambda state: is_current(vm := state.vm("db"), vm.kept_standbys[0]))
    assert "--for copied" in await pair.run("vm backup restore db --replace --live --yes")
    content.write(overlay_path(paths(pair)["data"]), 0, b"new")
    assert "(live restore)" in await pair.run("vm list")
    await pair.until(lambda state: state.vm("db").live_copy.status.error)
    problem = find((await pair.client.problems()).problems, "live_copy_stalled", "vm/db")
    assert problem is not None
    (command,) = advised_commands(problem.remedy)
    assert "discards everything" in await pair.run(" ".join(command))

    protection = (await pair.client.vm("db")).status.protection
    assert protection is not None
    assert (protection.taken_at_ms, WAITING in protection.message) == (0, True)
    vm = pair.first.state.vm("db")
    ha = vm_ha(replace(vm, spec=replace(vm.spec, ha=HaMode.RESTART)), pair.first.state, 0)
    assert ha is not None
    assert (ha.state.value, ha.message) == ("unprotected", WAITING)
    for refused in ("vm migrate db", "vm delete db --yes", f"vm export db {pair.root}/db.tar"):
        assert WAITING in await pair.run(refused, 1)
    await pair.client.drain_node("node2")
    await pair.until(lambda state: any(WAITING in op.message for op in state.operations.values()))

    outage.clear()
    await pair.run("vm wait db --for copied")
    assert not find((await pair.client.problems()).problems, "live_copy_stalled", "vm/db")
    await pair.until(lambda state: all(operation.ended for operation in state.operations.values()))
    assert pair.first.state.vm("db").node == "node1"
    assert content.DiskContent(paths(pair)["data"]).read(0, 3) == b"new"


async def test_modules_restore_cancel_and_wait(pair: Pair, outage: list[str]) -> None:
    await pair.vm("db", "node2", protect=REPLICATED)
    await pair.run("vm backup create db")
    restore = {"name": "db", "state": "restored", "new_name": "copy", "live": True}
    cancel = {"name": "copy", "state": "cancelled"}
    for module, options in (("backup", restore), ("vm_live_copy", cancel), ("backup", restore)):
        results = [
            await pair.task(module, check=check, **options) for check in (True, False, False)
        ]
        assert [result["changed"] for result in results] == [True, True, False]
    await pair.run("vm clone copy clone --no-wait")
    await pair.until(lambda state: "live restore" in state.vm("clone").report.message)
    outage.clear()
    status = (await pair.task("vm_live_copy", name="copy"))["vm"]["status"]
    assert (status["state"], status["live_copy"]) == ("running", None)
    await pair.until(lambda state: not state.vm("clone").clone_of)


async def test_host_is_lost_during_a_live_restore(
    pair: Pair, outage: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await pair.vm("db", "node2", disks=(DiskSpec("data", 4),))
    content.write(paths(pair)["data"], 0, b"in the backup")
    expected, restore = contents(pair), "vm backup restore db --replace --live --yes"
    await pair.run("vm backup create db")
    await pair.run("vm stop db")
    await pair.run(restore)
    await pair.stop_second()
    detect_failure_quickly(monkeypatch)
    await pair.until(lambda state: state.nodes["node2"].silent_since_ms)
    await pair.run(f"{restore} --host-is-off")
    cancelled = await pair.task("vm_live_copy", name="db", state="cancelled")
    assert cancelled["vm"]["status"]["root_disk_lost"]
    outage.clear()
    await pair.run(restore)
    await pair.run("vm wait db --for copied")
    assert contents(pair) == expected

    await pair.start_second()
    await pair.until(lambda state: not any(old.awaited for old in state.old_disks.values()))
    kept = {path.name for path in (pair.root / "node2").glob("data/*/old-*/*.qcow2")}
    assert kept == {"root.live.qcow2", "data.live.qcow2"}


async def test_last_replica_is_not_discarded(pair: Pair) -> None:
    await pair.vm("db", "node2", protect=REPLICATED)
    backup = await pair.client.backup_vm("db")
    await lose(pair, "")
    refusal = await pair.run(f"vm backup restore db {backup.id} --replace --live --yes", 1)
    assert "would discard its replica" in refusal
    assert pair.first.state.vm("db").has_copy
