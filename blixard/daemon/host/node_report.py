"""Builds the record with which a node registers in the cluster state."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
import structlog

from blixard import __version__
from blixard.config.settings import Settings
from blixard.hypervisor.contract.backend import Backend, HostFacts
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.records import NodeRecord

RETRY_SECONDS = 1.0

_log = structlog.get_logger(__name__)


async def build_node_record(settings: Settings, backend: Backend, address: str) -> NodeRecord:
    """Return this node's record, built from its hypervisor, settings and version."""
    facts = await _host_facts(backend)
    return NodeRecord(
        name=settings.node.name,
        version=__version__,
        cpus=facts.cpus,
        memory_mib=facts.memory_mib,
        accelerator=facts.accelerator.value,
        hypervisor=f"{facts.hypervisor}, {facts.library}",
        address=address,
        labels=dict(settings.node.labels),
        networks=tuple(sorted(settings.networks)) or msgspec.UNSET,
        level=FEATURE_LEVEL,
        image_sharing=msgspec.UNSET if settings.p2p.enable_image_sharing else False,
        offer=facts.offer or msgspec.UNSET,
        nat_subnet=facts.nat_subnet or msgspec.UNSET,
        mtus=dict(facts.mtus) if settings.networks else msgspec.UNSET,
    )


async def _host_facts(backend: Backend) -> HostFacts:
    """Return the host's capabilities, retrying until libvirt responds.

    libvirt's first probe of a new QEMU binary can take longer than the call timeout.
    """
    while True:
        try:
            return await backend.facts()
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            _log.warning(
                "waiting for the hypervisor to report the host's capabilities", error=str(error)
            )
        await asyncio.sleep(RETRY_SECONDS)


async def retry_until_committed(propose: Callable[[], Awaitable[None]]) -> None:
    """Retry a change until the cluster has quorum to commit it."""
    while True:
        try:
            return await propose()
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
        await asyncio.sleep(RETRY_SECONDS)
