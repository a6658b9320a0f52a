"""``blixard cluster platform``: shows and raises the CPU baseline and machine type for new VMs."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.model.platform import NO_BOOT_ROM, GuestCpu, Platform
from blixard.model.requests import PlatformReply


@command("cluster platform")
async def platform(
    session: Session,
    higher: Annotated[
        bool,
        typer.Option(
            "--raise", help="Set the baseline for new VMs to the newest that all nodes support."
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="With --raise: show the new baseline. Change nothing."),
    ] = False,
    cpu_models: Annotated[
        bool,
        typer.Option("--cpu-models", help="List the CPU models that a VM can select, by node."),
    ] = False,
) -> None:
    """Show or raise the CPU baseline for new VMs.

    The baseline (platform) is a CPU model and a machine type. A guest can migrate live to every
    node that supports its baseline. The baseline is set when the first VM is created, and
    afterwards only --raise changes it. --raise selects the newest baseline that all nodes support.
    Use it after upgrading all nodes. Also use it after an older node has joined: despite its name,
    --raise then lowers the baseline to fit that node.

    Existing VMs keep their baseline until you run 'blixard vm update NAME --platform current'.

    Examples:
        blixard cluster platform
        blixard cluster platform --raise --dry-run
    """
    if dry_run and not higher:
        raise typer.BadParameter("requires --raise", param_hint="--dry-run")
    client = session.client
    reply = await (client.raise_platform(dry_run=dry_run) if higher else client.platform())
    if higher and not reply.changed:
        session.print_note("the platform is unchanged: the nodes have no newer baseline in common")
    view = _model_table if cpu_models else _details
    session.show(reply, lambda: "" if session.settings.quiet else view(reply))


def _model_table(reply: PlatformReply) -> str:
    nodes: dict[str, list[str]] = {}
    for member in reply.members:
        for model in member.cpu_models:
            nodes.setdefault(model, []).append(member.node)
    return table(("MODEL", "NODES"), ((model, ", ".join(nodes[model])) for model in sorted(nodes)))


def _details(reply: PlatformReply) -> str:
    current, newest = reply.current, reply.newest
    lines = [
        (
            "new VMs",
            _format_platform(current) if current else "not set yet: the first VM sets the platform",
        )
    ]
    if newest is not None:
        lines.append(("would be" if reply.changed else "possible", _format_platform(newest)))
    lines.append(("cannot raise", reply.why_none))
    members = table(
        ("NODE", "RUNS ON", "CPU", "MACHINE", "LACKS"),
        (
            (
                member.node,
                member.accelerator,
                f"{member.vendor} {member.cpu}".strip(),
                member.machine,
                member.lacks,
            )
            for member in reply.members
        ),
    )
    used = table(
        ("PLATFORM", "MACHINE", "VMS"),
        ((str(use.number or "host"), use.machine, str(use.vms)) for use in reply.used),
    )
    parts = [pairs(lines), members]
    if reply.used:
        parts.append(used)
    if current is not None and newest is not None and not reply.changed:
        parts.append("next: blixard cluster platform --raise\n")
    return "\n".join(parts)


def _format_platform(shown: Platform) -> str:
    roms = " without boot ROMs" if shown.nic_boot_rom == NO_BOOT_ROM else ""
    return (
        f"platform {shown.number}: {shown.machine}{roms}, {'; '.join(map(_format_cpu, shown.cpus))}"
    )


def _format_cpu(cpu: GuestCpu) -> str:
    """Format a CPU as its libvirt model, with the numbers of added and missing features."""
    added = f" +{len(cpu.added)}" if cpu.added else ""
    missing = f" -{len(cpu.missing)}" if cpu.missing else ""
    return f"{cpu.accelerator} {cpu.vendor} {cpu.model}{added}{missing}"
