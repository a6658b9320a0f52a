"""``blixard tenant``: shows what a tenant owns, and plans its removal."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.model.governing import TenantResource

Tenant = Annotated[str, typer.Argument(metavar="TENANT", help="Name of the tenant.")]


@command("tenant show")
async def show(session: Session, tenant: Tenant) -> None:
    """Show everything that a tenant owns.

    The list includes deleted VMs, the backups in the stores and buckets of the connected node, and
    the tokens and settings that name the tenant.

    Examples:
        blixard tenant show acme
    """
    reply = await session.client.tenant(tenant)
    rows = [(found.kind.replace("_", " "), found.name, found.detail) for found in reply.resources]
    nothing = f"nothing was found for tenant {tenant}\n"
    session.show(reply, lambda: table(("KIND", "NAME", "DETAIL"), rows) if rows else nothing)


@command("tenant plan-removal")
async def plan_removal(session: Session, tenant: Tenant) -> None:
    """Show the commands that remove a tenant.

    Nothing is changed. The output is a shell script that deletes all data of the tenant, including
    protected VMs and backups. Review the script before you run it. See
    docs/operations/access-control.md.

    Examples:
        blixard tenant plan-removal acme
    """
    reply = await session.client.tenant(tenant, plan_removal=True)
    session.show(reply, lambda: "\n".join(_script(tenant, reply.resources)) + "\n")


def _script(tenant: str, resources: Sequence[TenantResource]) -> Iterator[str]:
    yield "set -e" if resources else f"# Nothing was found for tenant {tenant}."
    for found in resources:
        subject = f"{'' if found.removal else 'STAYS: '}{found.kind.replace('_', ' ')} {found.name}"
        comment = ": ".join(filter(None, (subject, found.detail)))
        # A line break in a user's name would end the comment.
        yield "# " + "".join(filter(str.isprintable, comment))
        yield from found.removal
    if not all(found.removal for found in resources):
        note = f"The entries marked STAYS remain. Plan again: blixard tenant plan-removal {tenant}"
        yield f"echo {shlex.quote(note)}"
