"""``blixard vm backup offsite``: manages the copies of backup stores in S3 buckets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from blixard.cli.backup.schedule import format_interval
from blixard.cli.base.options import command
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import OffsiteCopy, OffsiteCopySpec, OffsiteResult
from blixard.model.schedule import Retention
from blixard.model.syntax.sizes import format_bytes

Bucket = Annotated[
    str, typer.Argument(metavar="BUCKET", help="Name in the setting backup.buckets.")
]


def _count_option(help_text: str) -> Any:
    return typer.Option(min=0, metavar="N", help=help_text)


@command(
    "vm backup offsite set",
    option_groups={
        "Retention options": "--keep-last --keep-daily --keep-weekly --keep-monthly --keep-yearly "
        "--lock-days",
        "Content options": "--store --cluster-state --allow-unencrypted",
    },
)
async def set_(
    session: Session,
    name: Bucket,
    store: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Store to copy. Optional if there is only one."),
    ] = None,
    node: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Node that copies. Default, or with '': any node."),
    ] = None,
    every: Annotated[
        int | None,
        typer.Option(
            parser=seconds, metavar="DURATION", help="Interval between runs. Default: 1h."
        ),
    ] = None,
    keep_last: Annotated[int | None, _count_option("Keep the newest N backups of each VM.")] = None,
    keep_daily: Annotated[int | None, _count_option("Keep one backup per day for N days.")] = None,
    keep_weekly: Annotated[
        int | None, _count_option("Keep one backup per week for N weeks.")
    ] = None,
    keep_monthly: Annotated[
        int | None, _count_option("Keep one backup per month for N months.")
    ] = None,
    keep_yearly: Annotated[
        int | None, _count_option("Keep one backup per year for N years.")
    ] = None,
    lock_days: Annotated[
        int | None,
        _count_option(
            "Lock the kept backups for N days beyond each run. Nobody can undo a lock. 0: no lock."
        ),
    ] = None,
    rate_mib: Annotated[
        int | None, _count_option("Maximum upload rate in MiB/s. 0: no limit.")
    ] = None,
    cluster_state: Annotated[
        bool | None,
        typer.Option(
            "--cluster-state/--no-cluster-state",
            help="Also back up the cluster state in each run. Needs an encrypted store.",
        ),
    ] = None,
    allow_unencrypted: Annotated[
        bool,
        typer.Option(
            "--allow-unencrypted",
            help="Accept a new copy of an unencrypted store. The bucket's provider can read it.",
        ),
    ] = False,
    paused: Annotated[
        bool | None, typer.Option("--pause/--resume", help="Pause or resume the copy.")
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the resulting copy. Change nothing.")
    ] = False,
) -> None:
    """Create or change the off-site copy in a bucket.

    Settings that you do not give are unchanged. A run starts immediately. With --keep options, each
    run deletes the backups in the bucket that no --keep option retains, once their lock has ended.

    Examples:
        blixard vm backup offsite set offsite --keep-daily 30 --lock-days 14
        blixard vm backup offsite set offsite --pause
    """
    options: dict[str, Any] = {
        "store": store,
        "node": node,
        "every_seconds": every,
        "lock_days": lock_days,
        "rate_mib": rate_mib,
        "cluster_state": cluster_state,
        "paused": paused,
    }
    counts = zip(
        Retention.__struct_fields__,
        (keep_last, keep_daily, keep_weekly, keep_monthly, keep_yearly),
        strict=True,
    )
    given = {field: value for field, value in options.items() if value is not None}
    keep = {rule: count for rule, count in counts if count is not None}
    reply = await session.client.set_offsite_copy(
        OffsiteCopySpec(name=name, keep=Retention(**keep), **given),
        # An empty mask would reset all settings. An empty `store` changes nothing.
        update_mask=[*given, *(f"keep.{rule}" for rule in keep)] or ["store"],
        dry_run=dry_run,
        allow_unencrypted=allow_unencrypted,
    )
    done = ("would be set" if dry_run else "is set") if reply.changed else "is unchanged"
    details = "" if reply.copy is None else _details(reply.copy)
    session.show_result(reply, f"off-site copy {name} {done}", *details.splitlines())


@command("vm backup offsite list", watchable=True)
async def list_(session: Session) -> None:
    """List the off-site copies and their state.

    Examples:
        blixard vm backup offsite list
    """
    copies = await session.client.offsite_copies()
    session.show_list(copies, [copy.spec.name for copy in copies], lambda: _table(copies))


@command("vm backup offsite show")
async def show(session: Session, name: Bucket) -> None:
    """Show an off-site copy and the result of its last run.

    Examples:
        blixard vm backup offsite show offsite
    """
    copy = next((c for c in await session.client.offsite_copies() if c.spec.name == name), None)
    if copy is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no off-site copy {name}", field="name")
    session.show(copy, lambda: _details(copy))


@command("vm backup offsite run")
async def run(
    session: Session,
    name: Bucket,
    wait: Annotated[
        bool, typer.Option("--wait/--no-wait", help="Wait until the run has ended.")
    ] = True,
) -> None:
    """Run an off-site copy now.

    The run continues if you interrupt the command. 'blixard operation cancel BUCKET' stops it.

    Examples:
        blixard vm backup offsite run offsite
    """
    if not wait:
        reply = await session.client.start_offsite_copy(name)
        session.show_result(reply, f"a run of off-site copy {name} is requested")
        return

    async def copied() -> str:
        for copy in await session.client.offsite_copies():
            if copy.spec.name == name and copy.operation:
                operation = await session.client.operation(copy.operation)
                return format_bytes(operation.progress.bytes_done)
        return ""

    with spinner(f"copying to {name}", quiet=session.settings.quiet, get_status=copied):
        copy = await session.client.run_offsite_copy(name)
    session.show_result(copy, f"bucket {name} is up to date: {_summary(copy.run.result)}")


@command("vm backup offsite delete", prompt="Delete off-site copy {name}")
async def delete(session: Session, name: Bucket) -> None:
    """Stop copying to a bucket, keeping its backups.

    The locks of the backups are no longer extended.

    Examples:
        blixard vm backup offsite delete offsite --yes
    """
    await session.client.delete_offsite_copy(name)
    session.show_result(
        {"name": name}, f"off-site copy {name} is deleted; the bucket keeps its backups"
    )


def _table(copies: Sequence[OffsiteCopy]) -> str:
    rows = (
        (
            copy.spec.name,
            copy.spec.store,
            _state(copy),
            format_time(copy.run.succeeded_ms),
            str(copy.run.result.backups) if copy.run.succeeded_ms else "",
            format_time(copy.run.result.locked_until_ms),
            copy.run.message,
        )
        for copy in copies
    )
    headers = ("BUCKET", "STORE", "STATE", "LAST SUCCESS", "BACKUPS", "LOCKED UNTIL", "MESSAGE")
    return table(headers, rows)


def _details(copy: OffsiteCopy) -> str:
    spec, run = copy.spec, copy.run
    success = f"{format_time(run.succeeded_ms)}: {_summary(run.result)}"
    return pairs(
        (
            ("store", spec.store + (" and the cluster state" if spec.cluster_state else "")),
            ("node", spec.node or "any"),
            ("when", format_interval(spec.every_seconds)),
            ("keeps", spec.keep.summary or "all"),
            ("lock", f"{spec.lock_days}d beyond each run" if spec.lock_days else "none"),
            ("rate", f"{spec.rate_mib} MiB/s" if spec.rate_mib else "unlimited"),
            ("state", _state(copy)),
            ("operation", copy.operation),
            ("failure", run.message),
            ("last success", success if run.succeeded_ms else ""),
            ("locked until", format_time(run.result.locked_until_ms)),
            ("next", format_time(copy.next_at_ms)),
        )
    )


def _state(copy: OffsiteCopy) -> str:
    where = f" on {copy.run.node}" if copy.run.is_running else ""
    return copy.state.value + where + (", overdue" if copy.overdue else "")


def _summary(result: OffsiteResult) -> str:
    return (
        f"{result.copied_backups} copied ({format_bytes(result.uploaded_bytes)}), "
        f"{result.deleted_backups} deleted, {result.backups} in the bucket"
    )
