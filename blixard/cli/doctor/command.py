"""``blixard doctor``: gathers the host's facts, evaluates them, and prints the findings."""

from __future__ import annotations

import asyncio
import os
import socket
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from blixard.cli.base.failures import FAILED
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.doctor import guard, web_ui
from blixard.cli.doctor.checks import has_failure, run_checks
from blixard.cli.doctor.facts import Daemon, Facts, Finding, Requirements
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import ListProblemsReply

if TYPE_CHECKING:
    from blixard.client.aio import AsyncClient
    from blixard.config.settings import Settings

DEFAULT_CONFIG = "/etc/blixard/blixard.toml"
TIMEOUT_SECONDS = 8.0
"""Longer than a node needs to list the problems when its leader and other voters hang."""


@command("doctor")
async def doctor(
    session: Session,
    config: Annotated[
        Path, typer.Option(metavar="FILE", help="Configuration file of the daemon.")
    ] = Path(DEFAULT_CONFIG),
    probe: Annotated[
        bool,
        typer.Option("--probe/--no-probe", help="Boot a small test guest to check that KVM works."),
    ] = True,
) -> None:
    """Check whether this host can run a node.

    Each finding comes with a remedy. The daemon does not have to be running. The exit code is 1 if
    a problem prevents the node from working. See docs/operations/troubleshooting.md.

    To check another node, run the command there, for example through SSH.

    Examples:
        sudo blixard doctor
    """
    facts = await gather_facts(session, config, probe=probe)
    if _has_remote_endpoint(session):
        session.print_note(
            f"doctor checks this machine ({socket.gethostname()}), not the remote cluster. "
            "To check a node, run: ssh NODE sudo blixard doctor"
        )
    findings = run_checks(facts)
    session.show(findings, lambda: format_findings(findings, quiet=session.settings.quiet))
    if has_failure(findings):
        raise typer.Exit(FAILED)


def _has_remote_endpoint(session: Session) -> bool:
    try:
        return not all(address.is_unix for address in session.client.addresses)
    except BlixardError:
        return False  # the check of the daemon reports the invalid endpoint


def format_findings(findings: tuple[Finding, ...], *, quiet: bool = False) -> str:
    """Format one line per finding. `quiet` omits the findings that are OK."""
    shown = [finding for finding in findings if not quiet or finding.level != "ok"]
    width = max((len(finding.check) for finding in shown), default=0)
    return "".join(
        f"{finding.level.value:<4}  {finding.check:<{width}}  {finding.message}"
        + (f"  -> {finding.remedy}\n" if finding.remedy else "\n")
        for finding in shown
    )


async def gather_facts(session: Session, path: Path, *, probe: bool) -> Facts:
    """Gather all facts for the checks. The daemon does not have to be running."""
    from blixard.cli.doctor import (  # noqa: PLC0415
        devices,
        disk_cache,
        gather,
        guest_logs,
        listeners,
        native_tls,
        scratch_space,
    )
    from blixard.cli.doctor.networks import network_facts  # noqa: PLC0415 - slow to import

    config, settings = await asyncio.to_thread(gather.config, path)
    requirements = Requirements(
        backend=settings.vm.backend,
        accelerator=settings.vm.accelerator,
        libvirt_uri=settings.vm.libvirt_uri,
        witness=settings.node.witness,
    )
    binds = {
        "transport.http.bind_address": settings.transport.http.bind_address,
        "transport.grpc.bind_address": settings.transport.grpc.bind_address,
        "p2p.bind_address": settings.p2p.bind_address,
        "migration.bind_address": settings.migration.bind_address,
    }
    port_numbers = {key: int(address.rpartition(":")[2]) for key, address in binds.items()}
    return Facts(
        now=datetime.now(UTC),
        requirements=requirements,
        config=config,
        software=await asyncio.to_thread(gather.software, requirements.libvirt_uri),
        kvm=await asyncio.to_thread(
            gather.kvm,
            runs_guest=await _probe_kvm(requirements, probe=probe),
        ),
        access=await asyncio.to_thread(gather.access, settings),
        daemon=await _query_daemon(session, settings),
        ports=await asyncio.to_thread(listeners.ports, port_numbers),
        storage=await asyncio.to_thread(gather.storage, settings.node.data_dir),
        certificate=await asyncio.to_thread(gather.certificate, settings.node.data_dir),
        system=await asyncio.to_thread(gather.system),
        guest_logs=await asyncio.to_thread(guest_logs.gather),
        networks=await asyncio.to_thread(network_facts, settings),
        scratch_dir=settings.bulk.scratch_dir,
        scratch_free_bytes=await asyncio.to_thread(
            scratch_space.free_bytes, settings.bulk.scratch_dir
        ),
        native_tls=await asyncio.to_thread(native_tls.gather, settings),
        guard=await asyncio.to_thread(guard.gather, settings),
        direct_disks=await asyncio.to_thread(disk_cache.gather),
        devices=await asyncio.to_thread(devices.gather),
        web_ui=await web_ui.gather(settings),
    )


async def _probe_kvm(requirements: Requirements, *, probe: bool) -> bool | None:
    """Return whether a test guest runs on KVM, or None if the probe is disabled or impossible."""
    should_probe = probe and requirements.backend == "libvirt" and requirements.accelerator != "tcg"
    if requirements.witness or not should_probe or not os.access("/dev/kvm", os.R_OK | os.W_OK):
        return None
    try:
        from blixard.hypervisor.contract.backend import Accelerator  # noqa: PLC0415
        from blixard.hypervisor.libvirt.host.accelerator import probe as try_guests  # noqa: PLC0415
        from blixard.hypervisor.libvirt.host.qemu import find_emulator  # noqa: PLC0415

        emulator = await find_emulator(requirements.libvirt_uri)
        return await try_guests(program=emulator) is Accelerator.KVM
    except (ImportError, BlixardError):
        return None  # other checks report missing software


async def _list_members(client: AsyncClient) -> tuple[Member, ...]:
    """Return the members of the daemon's cluster, or an empty tuple if the call fails."""
    try:
        return (await client.members()).members
    except BlixardError:
        return ()


async def _with_stores(client: AsyncClient, daemon: Daemon) -> Daemon:
    try:
        return replace(daemon, stores=(await client.vm_backup_stores()).stores)
    except BlixardError as error:  # for example, if a mount hangs
        return replace(daemon, stores_problem=error.message)


async def _query_daemon(session: Session, settings: Settings) -> Daemon:
    from blixard.cli.base.connect import open_client  # noqa: PLC0415

    endpoint = session.settings.endpoint or f"unix://{settings.transport.http.unix_socket}"
    client = open_client(
        replace(session.settings, endpoint=endpoint), attempts=1, timeout=TIMEOUT_SECONDS
    )
    try:
        return await _query_running_daemon(client, endpoint, settings)
    except BlixardError as error:
        denied = error.code in {Code.PERMISSION_DENIED, Code.UNAUTHENTICATED}
        return Daemon(endpoint=endpoint, message=error.message, denied=denied)
    finally:
        await client.close()


async def _query_running_daemon(client: AsyncClient, endpoint: str, settings: Settings) -> Daemon:
    """Ask first for what needs no quorum, which is kept if a later call fails.

    :raises BlixardError: if the daemon does not answer the health check.
    """
    health = await client.health()
    daemon = Daemon(endpoint=endpoint, version="?")
    found = ListProblemsReply()
    with suppress(BlixardError):
        daemon = replace(daemon, transport=await client.transport_status())
    with suppress(BlixardError):
        found = await client.problems()
    daemon = replace(daemon, problems=found.problems, members=await _list_members(client))
    if not health.healthy:
        return replace(daemon, message=health.message)
    try:
        status = await client.status()
    except BlixardError as error:
        message = "the node has no leader" if found.lacks_quorum else error.message
        return replace(daemon, message=message, denied=error.code is Code.PERMISSION_DENIED)
    accelerator = next((n.accelerator for n in status.nodes if n.name == settings.node.name), "")
    daemon = replace(daemon, version=status.version, healthy=True, accelerator=accelerator)
    with suppress(BlixardError):  # if these calls fail, still check the host
        if found.lacks_quorum:  # an election has ended meanwhile
            daemon = replace(daemon, problems=(await client.problems()).problems)
        daemon = replace(daemon, vms=await client.list_vms())
    return await _with_stores(client, daemon) if settings.backup.stores else daemon
