"""Where a new VM would go, and why not elsewhere."""

from __future__ import annotations

from blixard.cli.session import Session
from blixard.cli.tables import table
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import NodeVerdict, Verdict
from blixard.model.vm import DesiredState, VmSpec


async def foresee(
    session: Session,
    spec: VmSpec,
    *,
    state: DesiredState,
    tenant: str,
    on_node: str,
    mask: tuple[str, ...],
) -> None:
    """Show which node a VM would get. :raises BlixardError: why it cannot be created."""
    reply = await session.client.apply_vm(
        spec, state=state, update_mask=mask, dry_run=True, tenant=tenant, on_node=on_node
    )
    if reply.vm is not None:
        raise BlixardError(Code.ALREADY_EXISTS, f"VM {spec.name} exists already", field="spec.name")
    session.show(reply, lambda: f"{_line(spec.name, reply.nodes)}\n{_table(reply.nodes)}")


def _line(name: str, nodes: tuple[NodeVerdict, ...]) -> str:
    chosen = "".join(f" on {one.node}" for one in nodes if one.verdict is Verdict.CHOSEN)
    return f"{name} would be created{chosen}"


def _table(nodes: tuple[NodeVerdict, ...]) -> str:
    return table(
        ("NODE", "VERDICT", "REASON"), ((one.node, one.verdict.value, one.reason) for one in nodes)
    )
