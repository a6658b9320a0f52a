"""Builds a real deletion gate for tests that assemble a node from its parts."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from blixard.hypervisor.host.layout import Layout
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.deletion.ports import GatePorts, Storage
from blixard.state.cluster import ClusterState


def make_gate(
    node: str,
    data_dir: Path,
    state: Callable[[], ClusterState],
    read_index: Callable[[], Awaitable[int]],
    storage: Storage | None = None,
) -> DeletionGate:
    """Without `storage`, the gate can decide only about images."""

    def require_storage() -> Storage:
        assert storage is not None
        return storage

    ports = GatePorts(
        node=node,
        data=Layout(data_dir),
        state=state,
        read_index=read_index,
        now_ms=lambda: state().clock_ms,
        storage=require_storage,
    )
    return DeletionGate(ports)
