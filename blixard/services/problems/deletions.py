"""Reports the data that a node's deletion gate refuses to delete or overwrite. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.trash import (
    TRASH_DAYS,
    RefusalReason,
    TrashEntry,
    TrashKind,
    TrashState,
    describe_refusal,
)
from blixard.services.problems.facts import Facts
from blixard.state.cluster import ClusterState


def refused(facts: Facts) -> Iterator[Problem]:
    """Report each refusal."""
    for node, observed in facts.observations.items():
        for entry in (each for each in observed.trash if each.state is TrashState.REFUSED):
            yield Problem(
                kind=ProblemKind.DELETION_REFUSED,
                subject=f"trash/{entry.id}",
                severity=Severity.WARNING,
                summary=describe_refusal(entry),
                detail=", ".join(entry.paths),
                remedy=_remedy(facts.state, entry),
                node=node,
            )


def _remedy(state: ClusterState, entry: TrashEntry) -> str:
    if entry.kind is TrashKind.IMAGE:
        command = f"blixard image import {entry.paths[0]} --name base-{entry.key[:12]} --version 1"
        return (
            f"a VM's disk needs this image, which has no record: on {entry.node}, run '{command}'"
        )
    deleted = state.deleted_vms.get(entry.key)
    if deleted and deleted.vm.node == entry.node and not deleted.purging:
        command = f"blixard vm undelete {deleted.vm.name} --uuid {entry.key}"
        return f"the VM may have been undeleted after the state backup: run '{command}'"
    if entry.refusal is RefusalReason.IN_USE:
        return (
            "find the guest or the program that has the data open, and end it if the data is not "
            "needed: see docs/operations/full-disk.md#refusals"
        )
    if entry.is_recorded or (entry.refusal is RefusalReason.NEWER and state.restore_pause):
        return "the records have to catch up with the data: see 'blixard cluster recovery status'"
    return (
        "check whether the data is needed: see docs/operations/full-disk.md#refusals. If not, "
        f"run 'blixard unused delete {entry.id} --node {entry.node} --to-trash', which keeps the "
        f"data for {TRASH_DAYS} days"
    )
