"""``blixard whoami``: shows the caller's identity and permissions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.views.records import format_time

if TYPE_CHECKING:
    from blixard.model.requests import ListAllowedActionsReply, WhoAmIReply


@command("whoami")
async def whoami(
    session: Session,
    vm: Annotated[
        str,
        typer.Option(metavar="NAME", help="List the API methods that you may call on this VM."),
    ] = "",
) -> None:
    """Show your identity, role and permissions.

    The permissions come from your role and tenants. Policies can also allow or deny individual API
    methods. Use -o json to list the methods that you may call, and --vm to see which methods are
    allowed on one VM.

    Examples:
        blixard whoami
        blixard whoami --vm web1
    """
    if vm:
        actions = await session.client.allowed_actions(vm)
        session.show(actions, lambda: _action_table(actions))
    else:
        identity = await session.client.whoami()
        session.show(identity, lambda: _identity_text(identity))


def _identity_text(identity: WhoAmIReply) -> str:
    role = "" if identity.role is None else identity.role.value
    return pairs(
        (
            ("name", f"{identity.kind}:{identity.name}"),
            ("role", f"{role} (delegated)" if identity.delegated else role),
            ("tenants", ", ".join(identity.tenants) or "all"),
            ("expires", format_time(identity.expires_at_ms) if identity.expires_at_ms else "never"),
            ("permissions", ", ".join(identity.permissions)),
            ("node", identity.node),
        )
    )


def _action_table(actions: ListAllowedActionsReply) -> str:
    rows = [(method, "yes", "") for method in actions.allowed]
    rows += [(method, "no", reason) for method, reason in actions.denied.items()]
    return table(("METHOD", "ALLOWED", "REASON"), sorted(rows))
