"""``blixard cluster platform``: shows and raises the CPU baseline and machine type for new VMs."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, table
from blixard.model.platform import NO_BOOT_ROM, GuestCpu, Platform
from blixard.model.requests import PlatformReply


def add_to(app: typer.Typer) -> None:
    """Register the command in its group."""
    command(app, "platform")(platform)


async def platform(
    session: Session,
    higher: Annotated[
        bool, typer.Option("--raise", help="Have new VMs get the newest that all members have.")
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="With --raise: say what that would do, and do nothing."),
    ] = False,
) -> None:
    """Show the machine and the CPU that new VMs get, and what the members could give them.

    A guest can move live to each node that can give them. They are set by the first VM, and from
    then on by --raise alone: say it once all hosts are upgraded, or when an older one has joined.
    Existing VMs keep theirs: blixard vm update NAME --platform current changes that.
    """
    if dry_run and not higher:
        raise typer.BadParameter("only together with --raise", param_hint="--dry-run")
    client = session.client
    reply = await (client.raise_platform(dry_run=dry_run) if higher else client.platform())
    if higher and not reply.changed:
        session.note("it is as it was: the members have nothing newer in common")
    session.show(reply, lambda: "" if session.settings.quiet else _details(reply))


def _details(reply: PlatformReply) -> str:
    current, newest = reply.current, reply.newest
    lines = [("new VMs", _platform(current) if current else "the first one sets the platform")]
    if newest is not None:
        lines.append(("would be" if reply.changed else "possible", _platform(newest)))
    lines.append(("no other", reply.why_none))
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


def _platform(shown: Platform) -> str:
    roms = " without boot ROMs" if shown.nic_boot_rom == NO_BOOT_ROM else ""
    return f"platform {shown.number}: {shown.machine}{roms}, {'; '.join(map(_cpu, shown.cpus))}"


def _cpu(cpu: GuestCpu) -> str:
    """Format a CPU as its libvirt model, with the numbers of added and missing features."""
    added = f" +{len(cpu.added)}" if cpu.added else ""
    missing = f" -{len(cpu.missing)}" if cpu.missing else ""
    return f"{cpu.accelerator} {cpu.vendor} {cpu.model}{added}{missing}"
