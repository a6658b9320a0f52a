"""``blixard tenant``: shows what a tenant owns, and plans its removal."""

from __future__ import annotations

import hashlib
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Settings
from blixard.cli.base.tables import table
from blixard.client.address import DEFAULT_ENDPOINT
from blixard.model.errors import BlixardError, Code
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
async def plan_removal(
    session: Session,
    tenant: Tenant,
    expect: Annotated[
        str,
        typer.Option(
            metavar="DIGEST",
            help="Print no plan, and fail unless the current plan has this digest. Each script "
            "begins with this check.",
        ),
    ] = "",
) -> None:
    """Show the commands that remove a tenant.

    Nothing is changed. The output is a shell script that deletes all data of the tenant, including
    protected VMs and backups. Review the script before you run it. See
    docs/operations/access-control.md.

    Examples:
        blixard tenant plan-removal acme
    """
    reply = await session.client.tenant(tenant, plan_removal=True)
    digest = _digest((await session.client.status()).cluster_id, reply.resources)
    if not expect:
        lines = _script(session.settings, tenant, digest, reply.resources)
        session.show(reply, lambda: "\n".join(lines) + "\n")
    elif expect != digest:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the resources of tenant {tenant} have changed since this plan was written, or the "
            f"plan is for another cluster: run 'blixard tenant plan-removal {tenant}' again",
            field="expect",
        )


def _digest(cluster_id: str, resources: Sequence[TenantResource]) -> str:
    """Identify a plan. This also guards the commands that have no --if-tenant."""
    commands = sorted(line for found in resources for line in found.removal)
    return hashlib.sha256("\n".join((cluster_id, *commands)).encode()).hexdigest()[:16]


def _preamble(settings: Settings, tenant: str, digest: str) -> Iterator[str]:
    yield "set -e"
    yield f"export BLIXARD_ENDPOINT={shlex.quote(settings.endpoint or DEFAULT_ENDPOINT)}"
    if settings.ca_file:
        yield f"export BLIXARD_CA_FILE={shlex.quote(str(Path(settings.ca_file).absolute()))}"
    yield f"blixard tenant plan-removal {tenant} --expect {digest}"


def _script(
    settings: Settings, tenant: str, digest: str, resources: Sequence[TenantResource]
) -> Iterator[str]:
    if resources:
        yield from _preamble(settings, tenant, digest)
    else:
        yield f"# Nothing was found for tenant {tenant}."
    for found in resources:
        subject = f"{'' if found.removal else 'STAYS: '}{found.kind.replace('_', ' ')} {found.name}"
        comment = ": ".join(filter(None, (subject, found.detail)))
        # A line break in a user's name would end the comment.
        yield "# " + "".join(filter(str.isprintable, comment))
        yield from found.removal
    if not all(found.removal for found in resources):
        note = f"The entries marked STAYS remain. Plan again: blixard tenant plan-removal {tenant}"
        yield f"echo {shlex.quote(note)}"
