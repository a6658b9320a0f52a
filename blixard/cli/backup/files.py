"""``blixard vm backup files`` and ``restore-file``: read single files from a backup."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.backup.options import Name, Node, Store
from blixard.cli.base.options import command
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.views.records import format_time
from blixard.model import requests as r
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm_backup import FileKind, VmBackupFile

_Backup = Annotated[
    str,
    typer.Option(
        "--backup", metavar="ID", help="ID of the backup. Default: the VM's newest good backup."
    ),
]
_Disk = Annotated[
    str,
    typer.Option("--disk", metavar="VOLUME", help="Volume in the backup. Default: the root disk."),
]
_Partition = Annotated[
    int,
    typer.Option(
        "--partition",
        metavar="NUMBER",
        min=0,
        show_default=False,
        help="Partition of the disk. Default: the largest partition.",
    ),
]
_PATH_HELP = "Absolute path within the partition."


@command("vm backup files")
async def files(
    session: Session,
    name: Name,
    path: Annotated[str, typer.Argument(metavar="[PATH]", help=_PATH_HELP)] = "/",
    backup: _Backup = "",
    disk: _Disk = "",
    partition: _Partition = 0,
    store: Store = "",
    node: Node = "",
) -> None:
    """List the files in a backup.

    The partition must have an ext2, ext3, ext4, NTFS or FAT file system.

    Examples:
        blixard vm backup files web1 /etc
        blixard vm backup files web1 --disk data
    """
    reply = await session.client.browse_vm_backup(
        name, path, backup=backup, disk=disk, partition=partition, store=store, node=node
    )
    session.show(reply, lambda: _format_listing(reply))


@command("vm backup restore-file")
async def restore_file(
    session: Session,
    name: Name,
    path: Annotated[str, typer.Argument(metavar="PATH", help=_PATH_HELP)],
    target: Annotated[Path, typer.Option("--to", metavar="FILE", help="Local file to write.")],
    force: Annotated[bool, typer.Option("--force", help="Overwrite FILE if it exists.")] = False,
    backup: _Backup = "",
    disk: _Disk = "",
    partition: _Partition = 0,
    store: Store = "",
    node: Node = "",
) -> None:
    """Copy a file or directory from a backup to this machine.

    A directory is written as a tar archive. The VM is not changed, and need not exist. To put a
    file back into the guest, use 'blixard vm cp'.

    Examples:
        blixard vm backup restore-file web1 /etc/hosts --to hosts
        blixard vm backup restore-file web1 /var/www --to www.tar
    """
    with transfer_bar(name, quiet=session.settings.quiet) as report:
        restored = await session.client.restore_vm_file(
            name,
            path,
            target,
            backup=backup,
            disk=disk,
            partition=partition,
            store=store,
            node=node,
            overwrite=force,
            progress=report,
        )
    is_archive = restored.file is not None and restored.file.kind is FileKind.DIRECTORY
    session.show_result(
        {"backup": restored.backup, "file": restored.file, "sha256": restored.sha256},
        f"{path} from backup {restored.backup} is in {'the tar archive ' * is_archive}{target}",
    )


def _format_listing(reply: r.BrowseVmBackupReply) -> str:
    partitions = ", ".join(
        f"{each.number} ({each.file_system or 'unsupported'}, {format_bytes(each.size_bytes)})"
        for each in reply.partitions
    )
    heading = f"backup {reply.backup}, partition {reply.partition} of: {partitions}\n"
    is_single = reply.file is not None and reply.file.name and reply.file.kind != FileKind.DIRECTORY
    listed = [reply.file] if reply.file is not None and is_single else reply.files
    return heading + table(("NAME", "KIND", "MODE", "SIZE", "MODIFIED"), map(_row, listed))


def _row(file: VmBackupFile) -> tuple[str, ...]:
    return (
        f"{file.name} -> {file.link_target}" if file.link_target else file.name,
        file.kind,
        f"{file.mode:04o}",
        format_bytes(file.size_bytes) if file.kind is FileKind.FILE else "",
        format_time(file.modified_at_ms) if file.modified_at_ms else "",
    )
