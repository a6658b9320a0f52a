"""``blixard vm migrate``: migrates VMs to another node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.parallel import raise_if_any_failed, run_concurrently
from blixard.cli.base.precheck import lookup_failures
from blixard.cli.base.session import Session
from blixard.cli.base.values import mib_per_second, seconds
from blixard.cli.views.follow import watch_operations
from blixard.cli.views.operations import (
    dry_run_lines,
    format_data_path,
    format_outcome,
    format_replica_use,
    started_line,
)
from blixard.cli.vm.power import Names
from blixard.model.errors import BlixardError
from blixard.model.operation import Operation


@command("vm migrate", option_groups={"Migration options": "--to --live --offline --limit --force"})
async def migrate(
    session: Session,
    names: Names,
    to: Annotated[
        str,
        typer.Option(
            metavar="NODE",
            help="Target node. Default: the scheduler chooses.",
            autocompletion=node_names,
        ),
    ] = "",
    live: Annotated[
        bool, typer.Option("--live", help="Require a live migration: refuse a stopped VM.")
    ] = False,
    offline: Annotated[
        bool,
        typer.Option(
            "--offline",
            help="Shut the guest down, migrate it, and start it on the target. The guest is "
            "down for the whole transfer.",
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Migrate even if advisory checks fail. The VM may then violate its placement "
            "rules, and the target node may run short of memory.",
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Show the plan and its estimated duration. Change nothing."),
    ] = False,
    at_most: Annotated[
        int | None,
        typer.Option(
            "--limit",
            parser=mib_per_second,
            metavar="SIZE",
            help="Bandwidth limit per second, such as 100MiB.",
        ),
    ] = None,
    wait: Annotated[
        bool, typer.Option("--wait/--no-wait", help="Wait until the migration is complete.")
    ] = True,
    wait_timeout: Annotated[
        int | None,
        typer.Option(
            "--timeout",
            parser=seconds,
            metavar="TIME",
            help="Maximum time to wait. The migration continues afterwards. Default: no limit.",
        ),
    ] = None,
) -> None:
    """Migrate VMs to another node, live if they are running.

    The disks migrate with the VM. The migration continues in the cluster if you interrupt this
    command. Use 'blixard operation' to follow or cancel it. See docs/guides/live-migration.md.

    Examples:
        blixard vm migrate web1 --to node2
        blixard vm migrate web1 web2 --dry-run
    """

    async def start_migration(name: str) -> Operation:
        operation = await session.client.migrate_vm(
            name,
            to,
            live=live,
            offline=offline,
            force=force,
            dry_run=dry_run,
            mib_per_second=at_most or 0,
        )
        for note in () if dry_run else operation.notes:
            session.print_note(f"{name}: {note}")
        return operation

    if len(names) > 1 and not dry_run:
        await _check_names(session, names)
    if dry_run:
        await _run_for_each(session, names, start_migration, dry_run_lines)
    elif not wait:
        await _run_for_each(
            session, names, start_migration, lambda operation: [started_line(operation)]
        )
    else:
        with watch_operations(session, wait_timeout) as watch:

            async def migrate_and_wait(name: str) -> Operation:
                operation = await watch.wait_completed(await start_migration(name))
                if data_path := format_data_path(operation):
                    session.print_note(f"{name}: data path: {data_path}")
                if replica := format_replica_use(operation):
                    session.print_note(f"{name}: replica: {replica}")
                return operation

            await _run_for_each(
                session, names, migrate_and_wait, lambda operation: [format_outcome(operation)]
            )


async def _check_names(session: Session, names: list[str]) -> None:
    """Check that all `names` are VMs, before any migration starts.

    This catches a forgotten ``--to``, as in ``vm migrate web1 node2``.

    :raises MultiTargetError: for the names that are not VMs.
    """
    failed = await lookup_failures(
        {name: session.for_vm(name) for name in names}, session.client.vm
    )
    if failed:
        with suppress(BlixardError):  # the node list only improves the hints
            for node in (await session.client.nodes()).nodes:
                if node.name in failed:
                    failed[node.name].hint = f"{node.name} is a node: use --to {node.name}"
    raise_if_any_failed(failed, names)


async def _run_for_each(
    session: Session,
    names: list[str],
    action: Callable[[str], Awaitable[Operation]],
    format_lines: Callable[[Operation], list[str]],
) -> None:
    """Run `action` for each VM, and print the results.

    :raises MultiTargetError: if several VMs were named and any of them failed.
    """
    sessions = {name: session.for_vm(name) for name in names}
    if len(sessions) == 1:
        session.vm = names[0]
        operation = await action(session.vm)
        session.show_result(operation, *format_lines(operation))
        return
    done, failed = await run_concurrently(sessions, action)
    session.show_result(
        list(done.values()),
        *(line for operation in done.values() for line in format_lines(operation)),
    )
    raise_if_any_failed(failed, names)
