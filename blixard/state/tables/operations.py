"""The table of operations, which retains a limited number of finished operations."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.operation import OperationRecord, StepState
from blixard.state.cluster import ClusterState

FINISHED_RETAINED = 1000
"""The number of finished operations to retain."""


def put(state: ClusterState, operation: OperationRecord) -> ClusterState:
    """Return the state with the operation's record replaced."""
    return replace(state, operations=state.operations.insert(operation.id, operation))


def add(state: ClusterState, new_operation: OperationRecord) -> ClusterState:
    """Return the state with a new operation added.

    The oldest finished operations beyond `FINISHED_RETAINED` are dropped.
    """
    table = state.operations
    unrecorded = set(_unrecorded_migrations(state))
    finished = [
        operation
        for operation in state.operations_sorted()
        if operation.ended and not operation.leftovers and operation.id not in unrecorded
    ]
    for old in finished[: max(0, len(finished) - FINISHED_RETAINED + 1)]:
        table = table.remove(old.id)
    return replace(state, operations=table.insert(new_operation.id, new_operation))


class _LeftoverCache:
    """Looks up the operation that left files of a VM on a node.

    The result is cached, because placement checks many nodes and the table rarely changes.
    """

    def __init__(self) -> None:
        self._cached: tuple[object, dict[tuple[str, str], str]] = (None, {})

    def for_state(self, state: ClusterState) -> dict[tuple[str, str], str]:
        """Return the operation IDs, keyed by (VM UUID, node)."""
        table, by_vm_and_node = self._cached
        if table is not state.operations:
            by_vm_and_node = {
                (operation.vm, node): operation.id
                for operation in state.operations.values()
                for node in operation.leftovers
            }
            self._cached = state.operations, by_vm_and_node
        return by_vm_and_node


_leftover_cache = _LeftoverCache()


def leftover_operation(state: ClusterState, vm: str, node: str) -> str:
    """Return the ID of the operation that left files of the VM on the node, or '' if none did."""
    return _leftover_cache.for_state(state).get((vm, node), "")


def _unrecorded_migrations(state: ClusterState) -> Iterator[str]:
    """Yield the IDs of migrations whose parent, such as a drain, has yet to record their result."""
    for operation in state.operations.values():
        if operation.plan is not UNSET and not operation.ended:
            for step in operation.plan.steps:
                if step.state is StepState.RUNNING and step.operation is not UNSET:
                    yield step.operation
