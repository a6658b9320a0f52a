"""The files of a forgotten migration stay while a VM or other work may need them."""

from __future__ import annotations

from pathlib import Path
from uuid import uuid4

import pytest
from msgspec.structs import replace

from blixard.hypervisor.host.layout import Layout
from blixard.model.data_version import UNVERSIONED
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.reconcile.migration import incoming_notes
from blixard.reconcile.migration.forgotten import must_wait
from blixard.reconcile.migration.incoming_notes import IncomingNote
from blixard.state.recovery.progress import begin_catch_up
from tests.support.clusters.records import (
    ROOT_DAMAGE,
    old_disk,
    state_with,
    unreachable,
    vm,
)

NOTE = IncomingNote("web", "c", "forgotten", ("data",))
MIGRATION = OperationRecord(
    id="later",
    kind=OperationKind.MIGRATE_VM,
    way=MigrationWay.LIVE,
    vm="web",
    name="web",
    source="n1",
    target="n2",
)


@pytest.mark.parametrize(
    "records",
    [
        [vm(unexamined=True)],
        [vm(disk_damage=ROOT_DAMAGE)],
        [vm(), unreachable("n1")],
        [old_disk(paths=())],
        [MIGRATION],
        [replace(MIGRATION, vm="db", volumes=("data",))],
    ],
)
def test_files_that_may_be_needed_stay(records: list[object]) -> None:
    assert must_wait(state_with(*records), "n2", NOTE)


def test_files_of_an_intact_vm_stay_only_while_a_node_is_awaited() -> None:
    state = state_with(vm())
    assert not must_wait(state, "n2", NOTE)
    assert must_wait(begin_catch_up(state, UNVERSIONED), "n2", NOTE)


async def test_damaged_notes_and_those_of_another_cluster_are_ignored(tmp_path: Path) -> None:
    data, note = Layout(tmp_path), NOTE._replace(vm=str(uuid4()), volumes=(str(uuid4()),))
    await incoming_notes.write(data, note)
    await incoming_notes.write(data, note._replace(vm=str(uuid4()), cluster_id="former"))
    (data.incoming_notes / str(uuid4())).write_bytes(b"\xff")
    assert await incoming_notes.read_all(data, "c") == [note]
