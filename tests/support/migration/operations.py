"""Puts migrations into a node's state, for tests that need VMs in mid-migration."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
)
from blixard.model.replicated import commands as c
from tests.support.clusters.in_process_node import InProcessNode


def migration_record(name: str, uuid: str, **more: Any) -> OperationRecord:
    """Return the record of an offline migration from n1 to n5 that has not started."""
    values = {"source": "n1", "target": "n5", "way": MigrationWay.OFFLINE} | more
    return OperationRecord(
        id=name,
        kind=OperationKind.MIGRATE_VM,
        vm=uuid,
        name=uuid,
        **values,  # type: ignore[arg-type]
    )


async def begin_migration(node: InProcessNode, vm: str, name: str, **more: Any) -> None:
    """Begin a migration of a stopped VM in the state."""
    record = node.vm(vm)
    migration = replace(migration_record(name, record.uuid, **more), name=vm)
    await node.propose(c.BeginMigration(operation=migration, expect_revision=record.revision))


async def advance_migration(
    node: InProcessNode, name: str, proposer: str, *states: OperationState, **more: Any
) -> None:
    """Propose, as `proposer`, that an operation advances from the first state to the second."""
    seen, state = states
    turn = node.state.operations[name].turn
    body = c.AdvanceOperation(id=name, seen=seen, state=state, turn=turn, **more)
    await node.propose(body, proposer)


async def begin_two_migrations(node: InProcessNode) -> None:
    """Set up two migrations in progress.

    `leaving` migrates from n1 to n5. `coming` has arrived completely on n1, but its source n5 is
    unreachable.
    """
    await node.join(5)
    far = replace(node.state.nodes["n1"], name="n5")
    await node.propose(c.PutNode(node=far), "n5")
    state = OperationState
    for name in ("leaving", "coming"):
        await node.apply(name, image="tiny", on_node="n1")
        await node.until(lambda name=name: bool(node.vm(name).report.state != "creating"))
    await begin_migration(node, "leaving", "0000000a")
    await begin_migration(node, "coming", "0000000b")
    await advance_migration(node, "0000000b", "n5", state.PREPARING, state.TRANSFERRING)
    await advance_migration(node, "0000000b", "n1", state.TRANSFERRING, state.COMPLETING)
    await advance_migration(node, "0000000b", "n5", state.COMPLETING, state.COMPLETED)
    await node.propose(c.TidyOperation(id="0000000b", node="n1"))
    await begin_migration(node, "coming", "0000000c", source="n5", target="n1")
    await advance_migration(node, "0000000c", "n1", state.PREPARING, state.TRANSFERRING)
    transferring = (state.TRANSFERRING, state.TRANSFERRING)
    await advance_migration(node, "0000000c", "n1", *transferring, arrived=True)
    await node.propose(c.NoteSilence(node="n5", silent=True))


async def record_drain(node: InProcessNode, name: str, *vms: str) -> None:
    """Record a completed drain of node `name` that migrated `vms` to n1."""
    steps = tuple(
        StepRecord(
            vm=node.vm(vm).uuid, name=vm, way=PlannedWay.LIVE, target="n1", state=StepState.DONE
        )
        for vm in vms
    )
    drain = replace(
        migration_record("0000000d", "", source=name, target="", way=MigrationWay.LIVE),
        kind=OperationKind.DRAIN_NODE,
        plan=PlanRecord(steps=steps),
    )
    await node.propose(c.BeginPlan(operation=drain))
    completed = OperationState.COMPLETED
    await node.propose(c.AdvancePlan(id=drain.id, state=completed, turn=drain.turns))
