"""``blixard vm adopt``: takes over libvirt domains that the cluster does not manage."""

from __future__ import annotations

from contextlib import aclosing
from typing import Annotated

import typer

from blixard.cli.base import vm_fields
from blixard.cli.base.options import Tenant, command
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import mapping
from blixard.cli.base.wait import Start, Timeout, Wait, start_targets, wait_for_vm
from blixard.cli.views.records import vm_details, vm_line
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import Vm

Networks = Annotated[
    list[str] | None,
    typer.Option(
        "--network",
        metavar="NETWORK",
        help="Network for the VM's interfaces. Repeat it to give one network per interface. "
        "Default: user.",
    ),
]
DryRun = Annotated[
    bool,
    typer.Option(
        "--dry-run",
        help="Show the resulting VM and how it differs from the source. Create nothing.",
    ),
]


@command("vm adopt", option_groups=vm_fields.OPTION_GROUPS)
async def adopt(
    session: Session,
    domain: Annotated[
        str,
        typer.Argument(
            metavar="[DOMAIN]", help="A libvirt domain on the node. It must be shut off."
        ),
    ] = "",
    name: Annotated[
        str,
        typer.Option(
            "--name",
            metavar="NAME",
            help="Name of the new VM. It must differ from the domain's name.",
        ),
    ] = "",
    list_: Annotated[
        bool,
        typer.Option("--list", help="List the unmanaged domains, and whether each can be adopted."),
    ] = False,
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    description: vm_fields.Description = None,
    label: vm_fields.Labels = None,
    hostname: vm_fields.Hostname = None,
    user_data: vm_fields.UserData = None,
    network_config: vm_fields.NetworkConfig = None,
    network: Networks = None,
    disk_bus: vm_fields.Bus = None,
    nic_model: vm_fields.Model = None,
    pool: vm_fields.PoolOption = None,
    live: Annotated[
        bool,
        typer.Option(
            "--live",
            help="Copy the disks from another host in the background. DOMAIN is an import that "
            "the playbook live_import has prepared.",
        ),
    ] = False,
    dry_run: DryRun = False,
    start: Start = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    tenant: Tenant = "",
) -> None:
    """Create a VM from an unmanaged libvirt domain.

    The domain's disks are copied, and the domain itself is not changed. The command lists the
    settings that differ in the new VM. See docs/guides/importing.md.

    Examples:
        blixard vm adopt --list
        blixard vm adopt legacy --name web1
    """
    if list_:
        if domain or name:
            raise typer.BadParameter(
                "cannot be combined with DOMAIN or --name", param_hint="--list"
            )
        domains = await session.client.foreign_domains()
        session.show_list(domains, [foreign.name for foreign in domains], lambda: _table(domains))
        return
    if not domain or not name:
        raise typer.BadParameter("give a DOMAIN and --name, or --list", param_hint="DOMAIN")
    session.vm = name
    spec, mask = vm_fields.spec_from_options(
        name=name,
        vcpus=vcpus,
        memory_mib=memory,
        disk_mib=disk,
        description=description,
        labels=mapping(label, "--label") if label else None,
        hostname=hostname,
        user_data=user_data,
        network_config=network_config,
        disk_bus=disk_bus,
        nic_model=nic_model,
        pool=pool,
    )
    power, goal = start_targets(start)
    vm = None
    with transfer_bar(domain, quiet=session.settings.quiet) as report:
        items = session.client.adopt_vm(
            domain,
            spec,
            update_mask=mask,
            power=power,
            tenant=tenant,
            networks=network or (),
            dry_run=dry_run,
            live=live,
        )
        async with aclosing(items):
            async for item in items:
                report(item.done_bytes, item.total_bytes)
                vm = item.vm or vm
    if vm is None:
        raise BlixardError(Code.INTERNAL, "the daemon ended the adoption without returning a VM")
    if dry_run:
        show_dry_run(session, vm)
        return
    vm = await wait_for_vm(session, vm, goal, wait, wait_timeout)
    session.show_result(vm, vm_line(vm))


def show_dry_run(session: Session, vm: Vm) -> None:
    """Print the VM that a dry run would create."""
    session.show(vm, lambda: f"{vm.spec.name} would be created:\n{vm_details(vm, exists=False)}")


def _table(domains: tuple[ForeignDomain, ...]) -> str:
    rows = [
        (
            domain.name,
            str(domain.vcpus),
            format_mib(domain.memory_mib),
            ", ".join(domain.disk_paths) or domain.disk_path,
            (domain.problem or "can be adopted") + ("; left over" if domain.left_over else ""),
        )
        for domain in domains
    ]
    return table(("NAME", "VCPUS", "MEMORY", "DISK", "ADOPTION"), rows)
