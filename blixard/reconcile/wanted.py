"""The domain that a VM's record asks for, with what it is built on held in place meanwhile."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from msgspec import UnsetType

from blixard.model.record import VmRecord
from blixard.model.transfer import Priority
from blixard.reconcile.domain import domain, guest_platform
from blixard.reconcile.image_copies import Told
from blixard.reconcile.ports import Ports
from blixard.vm.backend import Cdrom, Disk, Domain


@asynccontextmanager
async def wanted(
    ports: Ports,
    record: VmRecord,
    disks: tuple[Disk, ...],
    told: Callable[[str], Told],
    priority: Priority = Priority.BOOT,
) -> AsyncIterator[Domain]:
    """The domain of a VM on this node.

    :param told: for an image, by its name, what hears how far its transfer is.
    :raises BlixardError: why an image cannot be had, or the user-data not be read.
    """
    async with AsyncExitStack() as stack:
        hold = ports.images.hold
        heard = told(record.image)
        image = await stack.enter_async_context(
            hold(record.image_sha256, priority=priority, told=heard)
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
