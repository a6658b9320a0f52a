"""``blixard vm export`` and ``blixard vm import``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base import vm_fields
from blixard.cli.base.options import Tenant, command
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.wait import Start, Timeout, Wait, start_targets, wait_for_vm
from blixard.cli.views.records import vm_line
from blixard.cli.vm.adopt import DryRun, Networks, show_dry_run
from blixard.cli.vm.clone import Source
from blixard.model.syntax.sizes import format_bytes


@command("vm export")
async def export(
    session: Session,
    name: Source,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The tar archive to write.")],
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
) -> None:
    """Export a stopped VM to a local tar archive.

    The archive contains the VM's settings and its complete root disk, but not its user-data.

    Examples:
        blixard vm export web1 web1.tar
    """
    session.vm = name
    with transfer_bar(name, quiet=session.settings.quiet) as report:
        size = await session.client.export_vm(name, file, overwrite=force, progress=report)
    session.show_result(
        {"name": name, "file": str(file), "size_bytes": size},
        f"{name} is exported to {file} ({format_bytes(size)})",
    )


@command(
    "vm import",
    option_groups={"Source options": "--disks --file --root-disk", **vm_fields.OPTION_GROUPS},
)
async def import_(
    session: Session,
    file: Annotated[
        Path,
        typer.Argument(
            metavar="FILE",
            help="An archive from 'blixard vm export', an .ova or .ovf file, a Proxmox ID.conf "
            "file, or libvirt domain XML.",
        ),
    ],
    name: Annotated[
        str,
        typer.Option(
            "--name", metavar="NAME", help="Name of the new VM. Default: the name in FILE."
        ),
    ] = "",
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    hostname: vm_fields.Hostname = None,
    network: Networks = None,
    disks: Annotated[
        list[Path] | None,
        typer.Option(
            "--disks",
            metavar="DIR",
            help="Directory that contains the disks, if they are not next to FILE. Repeatable.",
        ),
    ] = None,
    part: Annotated[
        list[str] | None,
        typer.Option(
            "--file",
            metavar="PART=PATH",
            help="File or block device for one disk, such as scsi0=/dev/pve/vm-100-disk-0. "
            "Repeatable.",
        ),
    ] = None,
    root_disk: Annotated[
        str,
        typer.Option(
            "--root-disk",
            metavar="DISK",
            help="Make this disk the root disk. Give its label (scsi1, vdb, vmdisk2) or file name.",
        ),
    ] = "",
    dry_run: DryRun = False,
    start: Start = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    tenant: Tenant = "",
) -> None:
    """Import a VM from an archive or from another hypervisor.

    The boot disk becomes an image, and the other disks become volumes. Options override the
    settings in FILE. The command lists the settings that differ from the original VM. See
    docs/guides/importing.md.

    Examples:
        blixard vm import web1.tar --name web3 --start
        blixard vm import shop.ova --network lan --dry-run
    """
    # Validation needs a VM name. Without --name, the name is read from FILE later, so use a
    # placeholder here.
    spec, _ = vm_fields.spec_from_options(
        name=name or "archive", vcpus=vcpus, memory_mib=memory, disk_mib=disk, hostname=hostname
    )
    power, goal = start_targets(start)
    with transfer_bar(file.name, quiet=session.settings.quiet) as report:
        vm = await session.client.import_vm(
            file,
            name=name,
            power=power,
            vcpus=spec.vcpus,
            memory_mib=spec.memory_mib,
            disk_mib=spec.disk_mib,
            hostname=spec.hostname,
            progress=report,
            tenant=tenant,
            networks=network or (),
            directories=disks or (),
            files=dict(map(_parse_part, part or ())),
            dry_run=dry_run,
            root_disk=root_disk,
        )
    if dry_run:
        show_dry_run(session, vm)
        return
    session.vm = vm.spec.name
    vm = await wait_for_vm(session, vm, goal, wait, wait_timeout)
    session.show_result(vm, vm_line(vm))


def _parse_part(text: str) -> tuple[str, Path]:
    label, _, path = text.partition("=")
    if not label or not path:
        raise typer.BadParameter(f"{text} is not PART=PATH", param_hint="--file")
    return label, Path(path).expanduser()  # the shell does not expand a ~ after =
