"""Builds the record with which a node registers in the cluster state."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
import structlog
from msgspec.structs import replace

from blixard import __version__
from blixard.config.settings import Settings
from blixard.hypervisor.contract.backend import Backend, HostFacts
from blixard.model.errors import BlixardError, Code
from blixard.model.host_cpu import HOST_UUID_LEVEL, NIC_MODELS_LEVEL, RUNNING_HARDWARE_LEVEL
from blixard.model.replicated.commands import (
    ADDRESSES_LEVEL,
    CPU_MODELS_LEVEL,
    FEATURE_LEVEL,
    PLATFORM_LEVEL,
    SHARING_LEVEL,
)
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


def record_for_level(record: NodeRecord, level: int) -> NodeRecord:
    """Return the record without the fields that older nodes cannot read.

    :param level: the cluster's feature level, a version number for the features that all nodes
        support.
    """
    if level < HOST_UUID_LEVEL and record.offer:
        record = replace(record, offer=replace(record.offer, host_uuid=msgspec.UNSET))
    if level < RUNNING_HARDWARE_LEVEL and record.offer:
        record = replace(record, offer=replace(record.offer, vhost_features=msgspec.UNSET))
    if level < NIC_MODELS_LEVEL and record.offer:
        record = replace(record, offer=replace(record.offer, missing_nic_models=msgspec.UNSET))
    if level < PLATFORM_LEVEL:
        record = replace(record, offer=msgspec.UNSET)
    if level < CPU_MODELS_LEVEL and record.offer:
        record = replace(record, offer=replace(record.offer, cpu_models=msgspec.UNSET))
    if level < ADDRESSES_LEVEL:
        record = replace(record, nat_subnet=msgspec.UNSET, mtus=msgspec.UNSET)
    return record if level >= SHARING_LEVEL else replace(record, image_sharing=msgspec.UNSET)


async def retry_until_committed(propose: Callable[[], Awaitable[None]]) -> None:
    """Retry a change until the cluster has quorum to commit it."""
    while True:
        try:
            return await propose()
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
        await asyncio.sleep(RETRY_SECONDS)
