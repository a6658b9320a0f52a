"""Shows where the scheduler would place a new VM, and why not on the other nodes."""

from __future__ import annotations

from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import NodeVerdict, Verdict
from blixard.model.vm import DesiredState, VmSpec


async def show_placement(
    session: Session,
    spec: VmSpec,
    *,
    state: DesiredState,
    tenant: str,
    on_node: str,
    mask: tuple[str, ...],
    allow_unprotected: bool,
) -> None:
    """Print the node that a new VM would be placed on, and the actions on its volumes.

    :raises BlixardError: if the VM cannot be created.
    """
    reply = await session.client.apply_vm(
        spec,
        state=state,
        update_mask=mask,
        dry_run=True,
        tenant=tenant,
        on_node=on_node,
        allow_unprotected=allow_unprotected,
    )
    if reply.vm is not None:
        raise BlixardError(Code.ALREADY_EXISTS, f"VM {spec.name} already exists", field="spec.name")
    others = (f"- {action}" for action in reply.actions if action not in {"create", "start"})
    lines = (_format_result(spec.name, reply.nodes), *others, _table(reply.nodes))
    session.show(reply, lambda: "\n".join(lines))


def _format_result(name: str, nodes: tuple[NodeVerdict, ...]) -> str:
    chosen = "".join(f" on {result.node}" for result in nodes if result.verdict is Verdict.CHOSEN)
    return f"{name} would be created{chosen}"


def _table(nodes: tuple[NodeVerdict, ...]) -> str:
    return table(
        ("NODE", "VERDICT", "REASON"),
        ((result.node, result.verdict.value, result.reason) for result in nodes),
    )
