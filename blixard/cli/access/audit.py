"""``blixard audit`` and ``blixard vm history``: list audit records, and verify the hash chains."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from blixard.cli.base.failures import CommandError
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time
from blixard.cli.vm.query import Name
from blixard.model.errors import BlixardError, Code

if TYPE_CHECKING:
    from blixard.model.audit import AuditChain, AuditEvent

FIELDS_WIDTH = 120


@command(
    "audit list",
    option_groups={
        "Filter options": "--since --until --vm --who --tenant --method --result --last"
    },
    watchable=True,
    polled=True,
)
async def list_(
    session: Session,
    since: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="TIME",
            help="List only records newer than this age, such as 90m, 12h or 7d.",
        ),
    ] = None,
    until: Annotated[
        int | None,
        typer.Option(parser=seconds, metavar="TIME", help="List only records older than this age."),
    ] = None,
    vm: Annotated[
        str, typer.Option(metavar="NAME", help="Filter by a current or former VM name.")
    ] = "",
    who: Annotated[
        str,
        typer.Option(metavar="NAME", help="Filter by caller, such as ci, token:ci or unix:root."),
    ] = "",
    tenant: Annotated[str, typer.Option(metavar="TENANT", help="Filter by tenant.")] = "",
    method: Annotated[
        str,
        typer.Option(
            metavar="METHOD", help="Filter by API method or by its effect, such as DeleteVm."
        ),
    ] = "",
    result: Annotated[
        str,
        typer.Option(
            metavar="RESULT",
            help="Filter by result: ok, refused, or an error code such as permission_denied.",
        ),
    ] = "",
    last: Annotated[
        int | None,
        typer.Option(min=1, max=10_000, metavar="COUNT", help="List only the newest records."),
    ] = None,
) -> None:
    """List changes and denied calls from all nodes.

    Records are sorted by time. The command requires the role auditor or admin.

    Examples:
        blixard audit list --since 12h --vm web1
        blixard audit list --who contractor --result refused
    """
    now = time.time()
    stream = session.client.audit_events(
        since_ms=0 if since is None else int((now - since) * 1000),
        until_ms=0 if until is None else int((now - until) * 1000),
        vm=vm,
        principal=who,
        tenant=tenant,
        method=method,
        result=result,
        newest_first=last is not None,
        limit=last or 0,
    )
    events = [event async for event in stream]
    if last is not None:
        events.reverse()
    names = [f"{event.chain}/{event.sequence}" for event in events]
    session.show_list(events, names, lambda: event_table(events))
    if unread := [event.resource.removeprefix("node/") for event in events if not event.chain]:
        session.print_warning(
            f"no response from {', '.join(unread)}: calls that were denied there are not listed"
        )


@command("vm history", watchable=True)
async def history(
    session: Session,
    name: Name,
    last: Annotated[
        int, typer.Option(min=1, max=10_000, metavar="COUNT", help="Number of changes to list.")
    ] = 100,
) -> None:
    """List who changed a VM, and when.

    Everyone who can see the VM can read its history. For denied calls and deleted VMs, use
    'blixard audit list'.

    Examples:
        blixard vm history web1
    """
    session.vm = name
    events = list(reversed(await session.client.vm_events(name, limit=last)))
    session.show_list(events, [str(event.index) for event in events], lambda: event_table(events))


@command("audit verify")
async def verify(
    session: Session,
    directory: Annotated[
        Path | None,
        typer.Option(
            "--dir",
            metavar="DIRECTORY",
            help="Verify this local copy of DATA_DIR/audit, without contacting a daemon.",
        ),
    ] = None,
    archives: Annotated[
        list[Path] | None,
        typer.Option(
            "--archive",
            metavar="DIRECTORY",
            help="With --dir: a directory of older log files, so that the chain is verified "
            "from its first record. Repeatable.",
        ),
    ] = None,
) -> None:
    """Verify the hash chains of a node's audit log.

    The exit code is 1 if a chain is broken.

    Examples:
        blixard audit verify
        blixard audit verify --dir /backup/audit
    """
    if archives and directory is None:
        raise typer.BadParameter("requires --dir", param_hint="--archive")
    if directory is None:
        chains = (await session.client.verify_audit()).chains
    else:
        chains = await asyncio.to_thread(_verify_files, directory, archives or [])
    session.show_list(chains, [chain.name for chain in chains], lambda: chain_table(chains))
    if broken := [f"{chain.name}: {chain.problem}" for chain in chains if chain.problem]:
        error = BlixardError(Code.FAILED_PRECONDITION, f"the audit log is broken: {broken[0]}")
        raise CommandError(error, "save a copy of the audit log files before you do anything else")


def _verify_files(directory: Path, archives: list[Path]) -> tuple[AuditChain, ...]:
    from blixard.security.audit import files  # noqa: PLC0415 - only this command reads files
    from blixard.security.audit.trail import CHAIN_NAMES  # noqa: PLC0415

    for path in (directory, *archives):
        if not path.is_dir():
            raise BlixardError(Code.NOT_FOUND, f"{path} is not a directory")
    try:
        return tuple(files.verify(directory, name, archives) for name in CHAIN_NAMES)
    except OSError as error:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{directory}: {error}") from error


def event_table(events: list[AuditEvent]) -> str:
    """Format audit records as a table."""
    headers = ("TIME", "WHO", "CALLER", "METHOD", "RESOURCE", "FIELDS", "RESULT")
    return table(
        headers,
        (
            (
                format_time(event.at_ms),
                f"{event.principal} from {event.address}" if event.address else event.principal,
                event.caller,
                _describe_method(event),
                event.resource,
                _shorten(_describe_fields(event)),
                event.code if event.count == 1 else f"{event.code} ({event.count} times)",
            )
            for event in events
        ),
    )


def _describe_method(event: AuditEvent) -> str:
    actions = [action for action in event.actions if not event.method.endswith(f"/{action}")]
    return f"{event.method} ({', '.join(actions)})" if actions else event.method


def _describe_fields(event: AuditEvent) -> str:
    values = {each.field: f"{each.field}: {each.old} → {each.new}" for each in event.changes}
    return ",".join(values.get(field.partition("=")[0], field) for field in event.fields)


def _shorten(text: str) -> str:
    """Shorten text, such as a policy, to one line. ``-o json`` shows the full text."""
    text = " ".join(text.split())
    return text if len(text) <= FIELDS_WIDTH else f"{text[: FIELDS_WIDTH - 3]}..."


def chain_table(chains: tuple[AuditChain, ...]) -> str:
    """Format hash chains as a table, with the last hash so that it can be recorded elsewhere."""
    headers = ("CHAIN", "FROM", "TO RECORD", "LAST HASH", "PROBLEM")
    rows = (
        (
            chain.name,
            str(chain.first_sequence),
            str(chain.sequence),
            chain.hash,
            chain.problem or "none",
        )
        for chain in chains
    )
    return table(headers, rows)
