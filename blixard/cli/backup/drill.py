"""``blixard vm backup drill``: checks that a backup boots."""

from __future__ import annotations

import shlex
from typing import Annotated

import typer

from blixard.cli.backup.options import Detach, Name, Node, Store
from blixard.cli.base.completion import pool_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.views.backup_operations import format_outcome, started_line
from blixard.cli.views.follow import watch_operations


def split_command(text: str | None, option: str) -> tuple[str, ...]:
    """Split a command line into words as a shell does, without any expansion."""
    try:
        return tuple(shlex.split(text or ""))
    except ValueError as error:
        raise typer.BadParameter(str(error).lower(), param_hint=option) from error


@command("vm backup drill", option_groups={"Check options": "--console-text --command --timeout"})
async def drill(
    session: Session,
    name: Name,
    backup: Annotated[
        str, typer.Argument(metavar="[ID]", help="ID of the backup. Default: the newest backup.")
    ] = "",
    console_text: Annotated[
        str,
        typer.Option(
            "--console-text",
            metavar="TEXT",
            help="Wait for this text on the serial console instead of for the guest agent.",
        ),
    ] = "",
    guest_command: Annotated[
        str,
        typer.Option(
            "--command",
            metavar="COMMAND",
            help="Run this command in the guest after the boot. It must exit with code 0.",
        ),
    ] = "",
    timeout_seconds: Annotated[
        int | None,
        typer.Option(
            "--timeout",
            parser=seconds,
            metavar="TIME",
            help="Time limit for the boot, and separately for the command. Default: 5m.",
        ),
    ] = None,
    store: Store = "",
    node: Node = "",
    pool: Annotated[
        str,
        typer.Option(
            "--pool",
            metavar="POOL",
            help="Storage pool for the temporary disks. Default: as in the backup.",
            autocompletion=pool_names,
        ),
    ] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the request. Start nothing.")
    ] = False,
    detach: Detach = False,
) -> None:
    """Check that a backup boots, in a temporary VM.

    The backup is restored into a VM with an isolated network, and that VM is removed
    afterwards. The exit code is 1 if the drill fails. Ctrl-C stops only the display.

    Examples:
        blixard vm backup drill web1
        blixard vm backup drill db1 --command 'pg_isready --timeout 60'
        blixard vm backup drill router --console-text login:
    """
    operation = await session.client.drill_vm_backup(
        name,
        backup=backup,
        console_text=console_text,
        command=split_command(guest_command, "--command"),
        timeout_seconds=timeout_seconds or 0,
        store=store,
        node=node,
        pool=pool,
        dry_run=dry_run,
    )
    if dry_run:
        line = f"backup {operation.backup} of {name} would be drilled on {operation.source}"
        session.show_result(operation, line)
    elif detach:
        session.show_result(operation, started_line(operation))
    else:
        with watch_operations(session, None) as watch:
            operation = await watch.wait_completed(operation)
        session.show_result(operation, format_outcome(operation))
