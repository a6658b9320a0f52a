"""Builds a node's deletion gate, which exists before the hypervisor is available."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from blixard.aiokit.supervision import spawn_restarting
from blixard.daemon.node import Node
from blixard.hypervisor.host.layout import Layout
from blixard.model.audit import AuditEvent
from blixard.model.trash import TrashEntry, audit_fields
from blixard.reconcile.deletion import upkeep
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.deletion.ports import GatePorts, Storage
from blixard.services.base.ports import GuestPorts


def make_gate(node: Node, guest_ports: Callable[[], GuestPorts]) -> DeletionGate:
    """Return the gate, whose trash is not open yet."""

    def storage() -> Storage:
        ports = guest_ports()
        return Storage(ports.hypervisor, ports.pools, ports.descriptions)

    return DeletionGate(
        GatePorts(
            node=node.settings.node.name,
            data=Layout(node.data_dir),
            state=lambda: node.state,
            read_index=node.consensus.read_index,
            now_ms=node.clocks.now_ms,
            storage=storage,
            audit=partial(_audit, node),
        )
    )


def start_upkeep(node: Node, gate: DeletionGate) -> asyncio.Task[None]:
    """Start the task that purges expired data."""
    work = partial(upkeep.run, gate, lambda: min(node.clocks.acceptable_times_ms()))
    return spawn_restarting(work, name="trash", on_failure=node.on_failure)


def _audit(node: Node, action: str, entry: TrashEntry) -> None:
    """Use the chain of the denials, which holds all records that have no log entry."""
    event = AuditEvent(
        at_ms=node.clocks.now_ms(),
        principal="local blixardd",
        method=action,
        resource=f"trash/{entry.id}",
        fields=audit_fields(entry),
        code="ok",
        node=entry.node,
    )
    node.audit.record_denial(event)
