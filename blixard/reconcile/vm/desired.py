"""Builds a VM's desired domain, and keeps the VM's images stored while the caller uses it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from msgspec import UnsetType
from msgspec.structs import replace

from blixard.cloud_init.other_formats import is_ignition
from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain
from blixard.model.replicated.records import VmRecord
from blixard.model.transfer import Priority
from blixard.reconcile.images.replicas import TransferCallback
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.cpu_placement import cpu_placement
from blixard.reconcile.vm.domain import build_domain, guest_layout, guest_platform
from blixard.state.cpus.inventory import shared_cpus
from blixard.state.vm.lost_disks import needs_base_image


@asynccontextmanager
async def desired_domain(
    ports: ReconcilePorts,
    record: VmRecord,
    disks: tuple[Disk, ...],
    progress_callback_for: Callable[[str], TransferCallback],
    priority: Priority = Priority.BOOT,
    *,
    is_streamed: bool = False,
) -> AsyncIterator[Domain]:
    """Yield the desired domain of a VM on this node.

    :param progress_callback_for: given an image's name, returns the callback for its transfer
        progress.
    :param is_streamed: whether the root disk reads its base image over NBD. If so, this function
        does not wait for that image to be fetched.
    :raises BlixardError: if an image cannot be fetched or the user-data cannot be decrypted.
    """
    async with AsyncExitStack() as stack:
        hold = ports.images.hold
        if is_streamed or record.live_copy or not needs_base_image(ports.state(), record):
            image = ports.images.path(record.image_sha256)
        else:
            on_progress = progress_callback_for(record.image)
            image = await stack.enter_async_context(
                hold(record.image_sha256, priority=priority, on_progress=on_progress)
            )

        async def hold_cdrom(name: str, sha256: str | UnsetType) -> Cdrom | None:
            if isinstance(sha256, UnsetType):
                return None
            held = hold(sha256, priority=priority, on_progress=progress_callback_for(name))
            return Cdrom(path=str(await stack.enter_async_context(held)))

        cdrom = await hold_cdrom(record.spec.cdrom, record.cdrom_sha256)
        drivers = await hold_cdrom(record.spec.drivers, record.drivers_sha256)
        user_data = ports.user_data(record)
        domain = build_domain(
            record,
            ports.pools.paths.files(record),
            image,
            user_data,
            disks=disks,
            cdrom=cdrom,
            drivers=drivers,
            platform=guest_platform(record, ports.state(), ports.node),
        )
        links_down = ports.state().is_rehearsal
        is_cut_off = links_down or bool(record.drill)
        # The host cannot take down the link of a network adapter that the guest controls.
        devices = tuple(
            assignment
            for assignment in record.devices_on(ports.node)
            if not (is_cut_off and any(device.is_network for device in assignment.devices))
        )
        shared = shared_cpus(ports.state(), ports.node)
        yield replace(
            domain,
            overlay=replace(domain.overlay, is_streamed=is_streamed),
            links_down=links_down,
            has_ignition=is_ignition(user_data),
            devices=devices,
            cpu_placement=cpu_placement(ports.state(), record, ports.node, shared),
            layout=guest_layout(record, ports.state(), ports.node),
        )
