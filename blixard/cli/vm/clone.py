"""``blixard vm clone`` and ``blixard vm rename``."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping, seconds
from blixard.cli.base.wait import Wait, start_targets
from blixard.cli.views.records import vm_line
from blixard.cli.vm.network import Nics
from blixard.cli.vm.query import Name
from blixard.model.syntax.validate import vm_name

CLONE_TIMEOUT_SECONDS = 3600
"""Default timeout for a clone. Copying a disk takes much longer than starting a VM."""

Source = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the source VM.", autocompletion=vm_names)
]
NewName = Annotated[str, typer.Argument(metavar="NEW", help="The new VM name.")]

CloneTimeout = Annotated[
    int | None,
    typer.Option(
        "--timeout",
        parser=seconds,
        metavar="TIME",
        help="Maximum time to wait, such as 90s, 5m or 1h. Default: 1h.",
    ),
]


@command("vm clone", option_groups=vm_fields.OPTION_GROUPS)
async def clone(
    session: Session,
    name: Source,
    new: NewName,
    snapshot: Annotated[
        str,
        typer.Option(
            metavar="NAME",
            help="Clone the disks from this snapshot instead of their current state.",
        ),
    ] = "",
    no_volumes: Annotated[
        bool, typer.Option("--no-volumes", help="Clone only the root disk.")
    ] = False,
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    pool: vm_fields.PoolOption = None,
    description: vm_fields.Description = None,
    label: vm_fields.Labels = None,
    nic: Nics = None,
    dns_server: vm_fields.DnsServers = None,
    allow_duplicate_addresses: vm_fields.AllowDuplicateAddresses = None,
    hostname: vm_fields.Hostname = None,
    user_data: vm_fields.UserData = None,
    network_config: vm_fields.NetworkConfig = None,
    tpm: vm_fields.Tpm = None,
    start: Annotated[bool, typer.Option("--start/--no-start", help="Start the clone.")] = False,
    wait: Wait = True,
    wait_timeout: CloneTimeout = None,
) -> None:
    """Create a copy of a VM with a new identity.

    A running guest keeps running, and its disks are copied at a single point in time. The clone
    gets the source's hardware, and its own host name and network addresses. It gets no labels,
    replicas or high availability, and does not repeat user-data that the source has run.

    Examples:
        blixard vm clone web1 web2 --memory 4GiB --start
        blixard vm clone web1 web3 --snapshot before-upgrade --no-volumes
        blixard vm clone web1 web4 --nic network=lan,address=192.0.2.24/24
    """
    session.vm, session.new_name = name, new
    spec, mask = vm_fields.spec_from_options(
        name=new,
        vcpus=vcpus,
        memory_mib=memory,
        disk_mib=disk,
        pool=pool,
        description=description,
        labels=mapping(label, "--label") if label else None,
        nics=tuple(nic) if nic else None,
        **vm_fields.setting_values({"dns_server": dns_server}),
        allow_duplicate_addresses=allow_duplicate_addresses,
        hostname=hostname,
        user_data=user_data,
        network_config=network_config,
        tpm=tpm,
        disks=() if no_volumes else None,
    )
    power, goal = start_targets(start)
    with spinner(f"cloning {name}", quiet=session.settings.quiet):
        vm = await session.client.clone_vm(
            name, spec, update_mask=mask, power=power, from_snapshot=snapshot
        )
        session.vm = new
        if wait:
            limit = CLONE_TIMEOUT_SECONDS if wait_timeout is None else wait_timeout
            vm = (await session.client.wait_vm(new, [goal], timeout_seconds=limit)).vm or vm
    session.show_result(vm, vm_line(vm))


@command("vm rename")
async def rename(session: Session, name: Name, new: NewName) -> None:
    """Rename a VM.

    The guest keeps running and keeps its host name.

    Examples:
        blixard vm rename web1 shop
    """
    session.vm, session.new_name = name, new
    vm_name(new, "new_name")
    vm = await session.client.rename_vm(name, new)
    session.show_result(vm, f"{name} is renamed to {new}")
