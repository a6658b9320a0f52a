"""``blixard export``: prints the cluster's resources as an Ansible playbook."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping


@command("export")
async def export(
    session: Session,
    vms: Annotated[
        list[str] | None,
        typer.Argument(metavar="[VM]...", help="Export only these VMs.", autocompletion=vm_names),
    ] = None,
    tenant: TenantFilter = "",
    label: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUE", help="Export only VMs with this label. Repeatable."),
    ] = None,
) -> None:
    """Print the cluster as an Ansible playbook.

    The playbook declares the cluster, a tenant or some VMs, with the resources that they use. It
    changes nothing on this cluster, and creates the same resources on an empty cluster. User-data
    and image sources become variables, which the playbook's first comment lists.

    The playbook has no disk contents. For those, see 'blixard vm export'.

    Examples:
        blixard export > site.yml
        blixard export --tenant acme
        blixard export web1 db1
    """
    reply = await session.client.export_playbook(
        tenant=tenant, vms=vms or (), labels=mapping(label, "--label")
    )
    if session.is_text_output:
        # Ansible reads UTF-8 in every locale, and another encoding could alter users' text.
        sys.stdout.buffer.write(reply.playbook.encode())
    else:
        session.show_result(reply)
