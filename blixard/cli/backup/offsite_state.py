"""``blixard vm backup offsite fetch-state``: reads the cluster state from a bucket."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from blixard.aiokit.blocking import in_thread
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.model.errors import BlixardError, Code, invalid


@command("vm backup offsite fetch-state")
async def fetch_state(
    session: Session,
    bucket_file: Annotated[
        Path,
        typer.Argument(
            metavar="BUCKET_FILE",
            help="File with the bucket's endpoint and credentials.",
            resolve_path=True,
        ),
    ],
    key: Annotated[Path, typer.Option("--key", metavar="FILE", help="Key file of the store.")],
    backup: Annotated[
        str, typer.Argument(metavar="[ID]", help="ID of the state backup. Default: the newest.")
    ] = "",
    target: Annotated[
        Path | None,
        typer.Option(
            "--to", metavar="FILE", help="File to create. Default: only list the state backups."
        ),
    ] = None,
) -> None:
    """Read a backup of the cluster state from a bucket.

    This command needs no cluster. The file is the same as that of 'blixard cluster backup', and
    'blixardd --restore' reads it.

    Examples:
        blixard vm backup offsite fetch-state s3.toml --key nas.key
        blixard vm backup offsite fetch-state s3.toml --key nas.key --to state
    """
    # Import these slow modules here, because help and shell completion import every command's
    # module.
    from blixard.backups.offsite import cluster_state  # noqa: PLC0415
    from blixard.backups.packs import CorruptDataError  # noqa: PLC0415
    from blixard.backups.stores import open_directory  # noqa: PLC0415
    from blixard.observability import logging  # noqa: PLC0415
    from blixard.security import keyfiles  # noqa: PLC0415

    if not await in_thread(bucket_file.is_file):
        raise invalid("bucket_file", f"{bucket_file} is not a file: give the path of a bucket file")
    logging.configure("warning", "text")  # Unconfigured, structlog writes to standard output.
    async with open_directory(bucket_file, key) as stores, stores.open_store("") as bucket:
        labels = await bucket.run(lambda store: cluster_state.list_state_backups(store.directory))
        labels = [label for label in labels if backup in {"", label.id}]
        if target is None:
            rows = [(label.id, label.cluster_id) for label in labels]
            session.show_list(
                [label._asdict() for label in labels],
                [label.id for label in labels],
                lambda: table(("ID", "CLUSTER"), rows),
            )
            return
        if not labels:
            message = "the bucket has no such state backup: omit ID and --to to list them"
            raise BlixardError(Code.NOT_FOUND, message)
        if len({label.cluster_id for label in labels}) > 1:
            message = "the bucket has state backups of several clusters: give the backup's ID"
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        label = labels[-1]
        try:
            content = await bucket.run(
                lambda store: cluster_state.read_state_backup(store.directory, label)
            )
        except CorruptDataError as error:
            message = f"state backup {label.id} {error}: give the ID of another backup"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
    if await in_thread(target.exists):
        raise invalid("to", f"{target} already exists: choose another name")
    try:
        await in_thread(partial(keyfiles.write, target, content))
    except OSError as error:
        raise invalid("to", f"cannot create {target}: {error.strerror}") from error
    session.show_result(
        {**label._asdict(), "file": str(target)},
        f"state backup {label.id} of cluster {label.cluster_id} is in {target}",
    )
