"""``blixard vm backup extract``: reads a store's directory directly, without a cluster."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from blixard.cli.backup.commands import backup_table
from blixard.cli.backup.options import BackupId
from blixard.cli.base.failures import CommandError
from blixard.cli.base.options import command
from blixard.cli.base.progress import transfer_bar
from blixard.cli.base.session import Session
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm_backup import VmBackup, backup_point, rank_backups

if TYPE_CHECKING:
    from blixard.backups.catalog import BackupListing


@command("vm backup extract")
async def extract(
    session: Session,
    directory: Annotated[
        Path,
        typer.Argument(
            metavar="DIRECTORY",
            help="Directory of the backup store, or the bucket file of an off-site copy.",
            resolve_path=True,
        ),
    ],
    name: Annotated[
        str, typer.Argument(metavar="[NAME]", help="Name of the VM. Required with --to.")
    ] = "",
    backup: BackupId = "",
    key: Annotated[
        Path | None, typer.Option("--key", metavar="FILE", help="Key file of an encrypted store.")
    ] = None,
    target: Annotated[
        Path | None,
        typer.Option(
            "--to", metavar="DIRECTORY", help="Directory to create. Default: only list the backups."
        ),
    ] = None,
) -> None:
    """Restore a backup to disk images, without a cluster.

    This command reads the store's directory or bucket from this machine, and needs no daemon. An
    encrypted store needs --key. The command writes each disk as a sparse raw image, and the VM's
    definition as vm.json.

    Examples:
        blixard vm backup extract /mnt/nas/blixard --key nas.key
        blixard vm backup extract /mnt/nas/blixard web1 --key nas.key --to web1
    """
    # Import these slow modules here, because help and shell completion import every command's
    # module.
    from blixard.backups.catalog import find_backups, with_verdicts  # noqa: PLC0415
    from blixard.backups.extract import extract_backup  # noqa: PLC0415
    from blixard.backups.packs import CorruptDataError  # noqa: PLC0415
    from blixard.backups.stores import open_directory  # noqa: PLC0415
    from blixard.observability import logging  # noqa: PLC0415
    from blixard.scheduler.backup.choice import explain_choice  # noqa: PLC0415

    if target is not None and not name:
        raise typer.BadParameter("--to needs the name of a VM", param_hint="NAME")
    logging.configure("warning", "text")  # Unconfigured, structlog writes to standard output.
    async with open_directory(directory, key) as stores:
        try:
            listing = await find_backups(
                stores, "", lambda label: name in {"", label.name} and backup in {"", label.id}
            )
        except BlixardError as error:
            if error.reason != Reason.STORE_KEY_MISMATCH:
                raise
            hint = "this command takes the key from --key, and not from a setting"
            raise CommandError(error, hint) from error
        listing = listing._replace(backups=await with_verdicts(stores, listing.backups, store=""))
        if target is None:
            for label, problem in listing.unreadable.items():
                session.print_warning(f"backup {label.id} of {label.name} is damaged: {problem}")
            found = listing.backups
            session.show_list(found, [each.id for each in found], lambda: backup_table(found))
            return
        chosen = _choose(listing, name)
        if not (point := backup_point(listing.backups[-1])).is_usable:
            reason = f"backup {chosen.id} {point.verdict.phrase}"
            session.print_note(reason if backup else explain_choice(chosen, listing.backups))
        try:
            with transfer_bar(name, quiet=session.settings.quiet) as report:
                async with stores.open_store("", indexed=False) as handle:
                    files = await extract_backup(handle, chosen, target, report)
        except CorruptDataError as error:
            message = f"backup {chosen.id} of {name} {error}: give the ID of another backup"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
    session.show_result(
        {"backup": chosen, "directory": str(target), "files": files},
        f"backup {chosen.id} of {name} is in {target}: {', '.join(files)}",
    )


def _choose(listing: BackupListing, name: str) -> VmBackup:
    """Return the best backup.

    Raise an error if a newer backup is unreadable, or if several VMs have had the name, because the
    user may then have meant a different backup from the newest readable one.
    """
    newest = listing.backups[-1] if listing.backups else None
    for label, problem in listing.unreadable.items():
        if newest is None or label.id > newest.id:
            message = f"backup {label.id} is damaged: {problem}; give the ID of another backup"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
    if newest is None:
        error = BlixardError(Code.NOT_FOUND, f"the store has no such backup of {name}")
        raise CommandError(error, "omit NAME and --to to list the backups")
    if len({(backup.uuid, backup.cluster_id) for backup in listing.backups}) > 1:
        message = f"the store has backups of several VMs named {name}: give the backup's ID"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return rank_backups(listing.backups)[0]
