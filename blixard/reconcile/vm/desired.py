"""Builds a VM's desired domain, and holds the images that it needs while the domain is in use."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from msgspec import UnsetType

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain
from blixard.model.record import VmRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.replicas import Told
from blixard.reconcile.ports import Ports
from blixard.reconcile.vm.domain import domain, guest_platform


@asynccontextmanager
async def wanted(
    ports: Ports,
    record: VmRecord,
    disks: tuple[Disk, ...],
    told: Callable[[str], Told],
    priority: Priority = Priority.BOOT,
) -> AsyncIterator[Domain]:
    """Yield the desired domain of a VM on this node.

    :param told: given an image's name, returns the callback for its transfer progress.
    :raises BlixardError: if an image cannot be fetched or the user-data cannot be decrypted.
    """
    async with AsyncExitStack() as stack:
        hold = ports.images.hold
        on_progress = told(record.image)
        image = await stack.enter_async_context(
            hold(record.image_sha256, priority=priority, told=on_progress)
        )

        async def disc(name: str, sha256: str | UnsetType) -> Cdrom | None:
            if isinstance(sha256, UnsetType):
                return None
            held = hold(sha256, priority=priority, told=told(name))
            return Cdrom(path=str(await stack.enter_async_context(held)))

        cdrom = await disc(record.spec.cdrom, record.cdrom_sha256)
        drivers = await disc(record.spec.drivers, record.drivers_sha256)
        user_data = ports.user_data(record)
        yield domain(
            record,
            ports.files(record.uuid),
            image,
            user_data,
            disks=disks,
            cdrom=cdrom,
            drivers=drivers,
            platform=guest_platform(record, ports.state(), ports.node),
        )
