"""``blixard vm backup schedule``: manages scheduled backups and their retention."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import typer
from msgspec import UNSET
from msgspec.structs import replace

from blixard.cli.backup.drill import split_command
from blixard.cli.base.options import command
from blixard.cli.base.ownership import IfTenant
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table, tenant_table
from blixard.cli.base.values import mapping, seconds
from blixard.cli.views import records as views
from blixard.model.drill import DrillSchedule
from blixard.model.requests import RetainedBackup
from blixard.model.schedule import (
    BackupSchedule,
    BackupScheduleSpec,
    Retention,
    RunState,
    ScheduledVm,
)
from blixard.model.syntax.sizes import format_bytes

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the schedule.")]


def _count_option(help_text: str) -> Any:
    return typer.Option(min=0, metavar="N", help=help_text)


@command(
    "vm backup schedule set",
    option_groups={
        "VM selection options": "--vm --label --labels --all --tenant",
        "Timing options": "--every --at --weekdays --time-zone --pause",
        "Retention options": "--keep-last --keep-daily --keep-weekly --keep-monthly --keep-yearly",
        "Restore drill options": "--drill-every --drill-console-text --drill-command "
        "--drill-timeout --no-drills",
    },
)
async def set_(
    session: Session,
    name: Name,
    vm: Annotated[
        list[str] | None, typer.Option(metavar="NAME,...", help="Back up these VMs. Repeatable.")
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUE", help="Back up the VMs that have this label. Repeatable."),
    ] = None,
    all_vms: Annotated[
        bool, typer.Option("--all", help="Back up all VMs, including future VMs.")
    ] = False,
    store: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Backup store. Optional if there is only one."),
    ] = None,
    every: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="DURATION",
            help="Interval between backups, such as 6h. The first backup starts immediately.",
        ),
    ] = None,
    at: Annotated[
        list[str] | None,
        typer.Option(metavar="TIME,...", help="Times of day, such as 02:30 or 9pm."),
    ] = None,
    weekdays: Annotated[
        list[str] | None,
        typer.Option(
            metavar="DAY,...", help="With --at: days of the week, such as sun, mon-fri or daily."
        ),
    ] = None,
    time_zone: Annotated[
        str | None,
        typer.Option(
            metavar="ZONE",
            help="Time zone, such as Europe/Berlin. Default for a new schedule: UTC.",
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
    drill_every: Annotated[
        int | None,
        typer.Option(
            parser=seconds,
            metavar="DURATION",
            help="Drill a new backup of each VM at this interval, such as 7d.",
        ),
    ] = None,
    drill_console_text: Annotated[
        str | None,
        typer.Option(metavar="TEXT", help="Text on the serial console that a drill waits for."),
    ] = None,
    drill_command: Annotated[
        str | None, typer.Option(metavar="COMMAND", help="Command that a drill runs in the guest.")
    ] = None,
    drill_timeout: Annotated[
        int | None,
        typer.Option(
            parser=seconds, metavar="TIME", help="Time limit of a drill's boot. Default: 5m."
        ),
    ] = None,
    no_drills: Annotated[bool, typer.Option("--no-drills", help="Stop the drills.")] = False,
    paused: Annotated[
        bool | None, typer.Option("--pause/--resume", help="Pause or resume the schedule.")
    ] = None,
    tenant: Annotated[
        str, typer.Option(metavar="NAME", help="Limit a new schedule to this tenant's VMs.")
    ] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the resulting schedule. Change nothing.")
    ] = False,
) -> None:
    """Create or change a backup schedule.

    Settings that you do not give are unchanged. By default, a schedule never deletes a backup. With
    --keep options, the schedule deletes each of its backups that no --keep option retains.

    Examples:
        blixard vm backup schedule set nightly --all --at 02:30 --keep-daily 7
        blixard vm backup schedule set nightly --drill-every 7d
        blixard vm backup schedule set nightly --pause
    """
    options: dict[str, Any] = {
        "vms": vm and tuple(part.strip() for names in vm for part in names.split(",")),
        "labels": label and mapping(label, "--label"),
        "all_vms": all_vms or None,
        "store": store,
        "every_seconds": every,
        "at": at and tuple(at),
        "weekdays": weekdays and tuple(weekdays),
        "time_zone": time_zone,
        "paused": paused,
    }
    counts = {
        "last": keep_last,
        "daily": keep_daily,
        "weekly": keep_weekly,
        "monthly": keep_monthly,
        "yearly": keep_yearly,
    }
    drill = {
        "every_seconds": drill_every,
        "console_text": drill_console_text,
        "command": None
        if drill_command is None
        else split_command(drill_command, "--drill-command"),
        "timeout_seconds": drill_timeout,
    }
    drill = {field: value for field, value in drill.items() if value is not None}
    if drill and no_drills:
        raise typer.BadParameter(
            "cannot be used with other drill options", param_hint="--no-drills"
        )
    if drill or no_drills:
        options["drill"] = await _changed_drill(session, name, drill) if drill else UNSET
    given = {field: value for field, value in options.items() if value is not None}
    keep = {rule: count for rule, count in counts.items() if count is not None}
    if not given and not keep:
        raise typer.BadParameter(
            "give the VMs to back up and the times", param_hint="--all, --at, --every ..."
        )
    reply = await session.client.set_backup_schedule(
        BackupScheduleSpec(name=name, keep=Retention(**keep), **given),
        update_mask=[*given, *(f"keep.{rule}" for rule in keep)],
        tenant=tenant,
        dry_run=dry_run,
    )
    done = ("would be set" if dry_run else "is set") if reply.changed else "is unchanged"
    details = "" if reply.schedule is None else _details(reply.schedule)
    session.show_result(reply, f"schedule {name} {done}", *details.splitlines())


async def _changed_drill(session: Session, name: str, changes: dict[str, Any]) -> DrillSchedule:
    """Return the schedule's drill settings with the changes, because the API sets them as one."""
    schedules = await session.client.backup_schedules()
    current = next((found.spec.drill for found in schedules if found.spec.name == name), UNSET)
    changed = replace(current or DrillSchedule(), **changes)
    if not changed.every_seconds:
        raise typer.BadParameter("give the interval of the drills", param_hint="--drill-every")
    return changed


@command("vm backup schedule list", watchable=True)
async def list_(
    session: Session,
    tenant: Annotated[str, typer.Option(metavar="NAME", help="Filter by tenant.")] = "",
) -> None:
    """List backup schedules and their state.

    Examples:
        blixard vm backup schedule list
    """
    schedules = await session.client.backup_schedules(tenant=tenant)
    session.show_list(
        schedules, [schedule.spec.name for schedule in schedules], lambda: _table(schedules)
    )


@command("vm backup schedule show")
async def show(session: Session, name: Name) -> None:
    """Show a schedule and its last result for each VM.

    Examples:
        blixard vm backup schedule show nightly
    """
    schedule = await session.client.backup_schedule(name)
    session.show(schedule, lambda: f"{_details(schedule)}\n{_vm_table(schedule)}")


@command("vm backup schedule delete", prompt="Delete schedule {name}")
async def delete(session: Session, name: Name, if_tenant: IfTenant = "") -> None:
    """Delete a schedule, keeping its backups.

    Examples:
        blixard vm backup schedule delete nightly --yes
    """
    await session.client.delete_backup_schedule(name, tenant=if_tenant)
    session.show_result({"name": name}, f"schedule {name} is deleted; its backups are kept")


@command("vm backup schedule prune")
async def prune(
    session: Session,
    name: Name,
    node: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Node that accesses the store. Default: the connected node."
        ),
    ] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show which backups would be deleted. Delete nothing.")
    ] = False,
) -> None:
    """Delete the backups that a schedule does not retain.

    A schedule also does this automatically after each backup. The command does not ask for
    confirmation, so check with --dry-run first.

    Examples:
        blixard vm backup schedule prune nightly --dry-run
    """
    reply = await session.client.prune_backup_schedule(name, node=node, dry_run=dry_run)
    removed_count = sum(not retained.kept_by for retained in reply.backups)
    freed = f"removed, {format_bytes(reply.freed_bytes)} freed"
    summary = (
        f"{removed_count} of {len(reply.backups)} backups "
        f"{'would be removed' if dry_run else freed}"
    )
    session.show_result(reply, *_prune_table(reply.backups).splitlines(), summary)


def _table(schedules: Sequence[BackupSchedule]) -> str:
    rows = (
        (
            schedule.spec.name,
            _format_selection(schedule.spec),
            schedule.spec.store,
            _format_timing(schedule.spec),
            views.format_time(schedule.next_at_ms) or "paused",
            _summarize_states(schedule.vms),
        )
        for schedule in schedules
    )
    headers = ("NAME", "VMS", "STORE", "WHEN", "NEXT", "STATE")
    return tenant_table(headers, rows, (schedule.tenant for schedule in schedules))


def _details(schedule: BackupSchedule) -> str:
    spec = schedule.spec
    return pairs(
        (
            ("VMs", f"{_format_selection(spec)} ({_summarize_states(schedule.vms)})"),
            ("tenant", schedule.tenant),
            ("store", spec.store),
            ("when", _format_timing(spec)),
            ("keeps", spec.keep.summary or "all"),
            ("drills", _format_drills(spec.drill) if spec.drill else ""),
            ("next", views.format_time(schedule.next_at_ms) or "paused"),
            ("set by", schedule.author),
        )
    )


def _vm_table(schedule: BackupSchedule) -> str:
    drill_header = ["LAST DRILL"] if schedule.spec.drill else []
    rows = (
        (
            vm.name,
            vm.node,
            vm.state.value + (", overdue" if vm.overdue else ""),
            vm.backup,
            views.format_time(vm.retry_at_ms or vm.due_at_ms),
            *([_format_last_drill(vm)] if drill_header else []),
            "; ".join(filter(None, (vm.message, vm.drill_problem))),
        )
        for vm in schedule.vms
    )
    return table(("VM", "NODE", "STATE", "LAST BACKUP", "DUE", *drill_header, "MESSAGE"), rows)


def _format_last_drill(vm: ScheduledVm) -> str:
    return (views.format_time(vm.drill_at_ms) or "none") + (", overdue" if vm.drill_problem else "")


def _prune_table(backups: Iterable[RetainedBackup]) -> str:
    rows = (
        (
            retained.backup.name,
            retained.backup.id,
            views.format_time(retained.backup.created_at_ms),
            f"stays: {', '.join(retained.kept_by)}" if retained.kept_by else "goes",
        )
        for retained in backups
    )
    return table(("VM", "BACKUP", "TAKEN", "RETENTION"), rows)


def _format_selection(spec: BackupScheduleSpec) -> str:
    return ", ".join(spec.vms) or views.format_mapping(spec.labels) or "all"


def _format_timing(spec: BackupScheduleSpec) -> str:
    if spec.at:
        return f"{','.join(spec.weekdays) or 'daily'} {','.join(spec.at)} {spec.time_zone}"
    return format_interval(spec.every_seconds)


def _format_drills(drill: DrillSchedule) -> str:
    checks = (
        drill.console_text and f"console text {drill.console_text!r}",
        drill.command and f"command {shlex.join(drill.command)}",
        drill.timeout_seconds and f"timeout {drill.timeout_seconds} s",
    )
    return ", ".join(
        (format_interval(drill.every_seconds), *(str(check) for check in checks if check))
    )


def format_interval(every_seconds: int) -> str:
    """Format an interval in the largest unit that divides it, such as ``every 6h``."""
    units = (("d", 86400), ("h", 3600), ("m", 60), ("s", 1))
    unit, length = next(pair for pair in units if every_seconds % pair[1] == 0)
    return f"every {every_seconds // length}{unit}"


def _summarize_states(vms: Sequence[ScheduledVm]) -> str:
    counts = Counter(
        "not yet due" if vm.state is RunState.WAITING else vm.state.value for vm in vms
    )
    counts["of them overdue"] = sum(vm.overdue for vm in vms)
    counts["with an overdue drill"] = sum(bool(vm.drill_problem) for vm in vms)
    return ", ".join(f"{count} {state}" for state, count in counts.items() if count) or "no VMs"
