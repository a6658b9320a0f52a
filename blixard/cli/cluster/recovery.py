"""``blixard cluster recovery``: the steps after a restore of the cluster state."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.failures import CommandError, MultiTargetError
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code
from blixard.model.restore_pause import RecoveryPlan, RestorePause

_PAUSED_WORK = "backup schedules, off-site copies, pruning and cleanup"
_IF_LOST = "no disk is known to be lost; after a loss, the VM "

LostPools = Annotated[
    list[str] | None,
    typer.Option("--lost-pool", metavar="NAME", help="A pool that is lost for good. Repeatable."),
]


@command("cluster recovery plan")
async def plan(
    session: Session,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="Backup of the cluster state.")],
    settings: Annotated[
        Path | None,
        typer.Option(
            "--settings",
            metavar="FILE",
            help="Daemon settings that define the stores. Default: /etc/blixard/blixard.toml.",
        ),
    ] = None,
    lost_pools: LostPools = None,
    rehearsal: Annotated[
        bool, typer.Option("--rehearsal", help="Plan a rehearsal, which uses no pool.")
    ] = False,
) -> None:
    """Show what each VM would lose with all hosts.

    The command reads the state backup, and this host's stores and buckets. It needs no cluster,
    and changes nothing.

    Examples:
        blixard cluster recovery plan cluster.state
    """
    from blixard.cli.cluster.recovery_plan import make_plan  # noqa: PLC0415 - slow to import
    from blixard.observability import logging  # noqa: PLC0415

    logging.configure("warning", "text")  # Unconfigured, structlog writes to standard output.
    found = await make_plan(file, settings, lost_pools or (), rehearsal=rehearsal)
    lines = [
        f"state of {format_time(found.state_at_ms)}, with the nodes {', '.join(found.nodes)}",
        *(f"{vm.name}: {vm.loss}" for vm in found.vms),
        *(f"warning: {warning}" for warning in found.warnings),
    ]
    session.show(found, lambda: "".join(f"{line}\n" for line in lines))


@command(
    "cluster recovery restore-vms",
    option_groups={
        "Options for single nodes": "--node --lost-node --dry-run",
        "Options after a state restore": "--hosts-are-off --lost-pool --add",
    },
)
async def restore_vms(
    session: Session,
    hosts_are_off: Annotated[
        bool,
        typer.Option(
            "--hosts-are-off",
            help="Confirm that the nodes that have not joined are off, and take over their VMs.",
        ),
    ] = False,
    lost_pools: LostPools = None,
    nodes: Annotated[
        list[str] | None,
        typer.Option(
            "--node",
            metavar="NODE",
            help="Restore only the lost disks of this reachable node. Repeatable.",
            autocompletion=node_names,
        ),
    ] = None,
    lost_nodes: Annotated[
        list[str] | None,
        typer.Option(
            "--lost-node",
            metavar="NODE",
            help="Confirm that this node's host is off, and take over only its VMs. Repeatable.",
            autocompletion=node_names,
        ),
    ] = None,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="With --node or --lost-node: show what each VM would lose."),
    ] = False,
    add: Annotated[
        list[str] | None,
        typer.Option(
            "--add",
            metavar="NAME",
            help="Also restore a VM that the state lacks, or that was deleted. Repeatable.",
        ),
    ] = None,
    start: Annotated[
        bool, typer.Option("--start/--no-start", help="Start the VMs that were running.")
    ] = True,
    live: Annotated[
        bool, typer.Option("--live", help="Start those VMs while their disks are restored.")
    ] = False,
    at_once: Annotated[
        int, typer.Option("--at-once", min=1, metavar="N", help="Number of concurrent restores.")
    ] = 4,
    timeout_seconds: Annotated[
        int | None,
        typer.Option(
            "--timeout",
            parser=seconds,
            metavar="TIME",
            help="Time to wait for a pool or a start. Default: 5m.",
        ),
    ] = None,
) -> None:
    """Restore all lost disks, and start the VMs in order.

    Each lost disk is restored from its VM's best recovery point. Disks that have survived are
    kept. You can interrupt the command, and run it again.

    Without --node and --lost-node, the command covers all VMs, and needs the pause that follows a
    state restore.

    Examples:
        blixard cluster recovery restore-vms --lost-node node3 --dry-run
        blixard cluster recovery restore-vms --node node3
        blixard cluster recovery restore-vms --hosts-are-off --lost-pool nfs
    """
    from blixard.cli.cluster.recovery_nodes import NodeRecovery  # noqa: PLC0415 - slow to import
    from blixard.cli.cluster.recovery_run import SiteRecovery  # noqa: PLC0415

    is_limited = bool(nodes or lost_nodes)
    if is_limited and (hosts_are_off or lost_pools or add):
        raise typer.BadParameter(
            "cannot be combined with --hosts-are-off, --lost-pool or --add",
            param_hint="--node, --lost-node",
        )
    if dry_run and not is_limited:
        raise typer.BadParameter("needs --node or --lost-node", param_hint="--dry-run")
    client = session.client
    recovery = (NodeRecovery if is_limited else SiteRecovery)(
        client,
        hosts_are_off=hosts_are_off,
        live=live,
        at_once=at_once,
        timeout_seconds=timeout_seconds or 300,
        report=session.print_status,
    )
    if isinstance(recovery, NodeRecovery):
        await recovery.select(nodes or (), lost_nodes or ())
        if dry_run:
            vms = await recovery.forecast()
            lines = (f"{vm.name}: {'' if vm.is_lost else _IF_LOST}{vm.loss}\n" for vm in vms)
            session.show({"vms": vms}, lambda: "".join(lines) or "no VM needs a recovery\n")
            return
        running, changed = await recovery.wait_for_nodes(), False
    else:
        running = set((await recovery.wait_for_catch_up()).running_vms)
        changed = await client.declare_lost(hosts_are_off=hosts_are_off, pools=lost_pools or ())
    results = await recovery.run(running if start else (), add or ())
    failed = {
        vm.name: CommandError(BlixardError(Code.FAILED_PRECONDITION, vm.error), "")
        for vm in results
        if vm.error
    }
    session.show_result(
        {"changed": changed or any(vm.actions for vm in results), "vms": results},
        f"{len(results) - len(failed)} of {len(results)} VMs are recovered",
    )
    if failed:
        raise MultiTargetError(failed)


@command("cluster recovery status")
async def status(session: Session) -> None:
    """Show the pause, and what the catch-up has found.

    Examples:
        blixard cluster recovery status
    """
    current = await session.client.restore_pause()
    found = await session.client.recovery_plan()
    cluster, volumes = await session.client.status(), await session.client.volumes()
    is_empty = len(cluster.nodes) <= 1 and not (cluster.vms or cluster.images or volumes)
    session.show(
        {"cluster_id": cluster.cluster_id, "is_empty": is_empty, "pause": current, "plan": found},
        lambda: f"{_describe(current)}\n{_describe_plan(found, with_deletions=bool(current))}",
    )


@command("cluster recovery pause")
async def pause(session: Session) -> None:
    """Pause backups and cleanup, as a state restore does.

    A backup or an off-site run that has already begun continues.

    Examples:
        blixard cluster recovery pause
    """
    reply = await session.client.set_restore_pause(paused=True)
    session.show_result(reply, _describe(reply.pause))


@command("cluster recovery resume")
async def resume(
    session: Session,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show the plan.")] = False,
) -> None:
    """Resume backups and cleanup after a state restore.

    Check the data of the VMs first. Overdue backups start at once, and the retention rules then
    delete older backups. Undecided data, and the data of awaited nodes, is kept.

    Examples:
        blixard cluster recovery resume --dry-run
        blixard cluster recovery resume
    """
    reply = await session.client.set_restore_pause(paused=False, dry_run=dry_run)
    result = f"{_PAUSED_WORK} would resume" if dry_run and reply.changed else _describe(reply.pause)
    text = _describe_plan(reply.plan or RecoveryPlan(), with_deletions=reply.changed)
    session.show(reply, lambda: f"{text}{result}\n")


def _describe_plan(found: RecoveryPlan, *, with_deletions: bool) -> str:
    awaited = [f"node {name}" for name in found.awaited_nodes]
    awaited += (f"pool {name}" for name in found.awaited_pools)
    sections = {
        "taken from data that is newer than the state": found.changes,
        "not compared with the state yet, and left untouched": awaited,
        "kept until you decide": found.undecided,
        "deleted when the pause ends": found.deletions if with_deletions else (),
    }
    return "".join(
        "\n  ".join((f"{title}:", *lines)) + "\n" for title, lines in sections.items() if lines
    )


def _describe(current: RestorePause | None) -> str:
    if current is None:
        return f"{_PAUSED_WORK} are active"
    mode = "this cluster is a rehearsal" if current.rehearsal else f"{_PAUSED_WORK} are paused"
    return f"{mode} (state of {format_time(current.state_at_ms)})"
