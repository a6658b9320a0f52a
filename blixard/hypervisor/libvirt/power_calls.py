"""Implements the libvirt backend's power operations, serialized per domain."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import structlog

from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import lookup
from blixard.hypervisor.libvirt.monitor import DomainMonitor
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

POWER_BUTTON_SECONDS = 5.0
"""Timeout for pressing the power button, which QEMU accepts either immediately or never."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class PowerCalls:
    """Starts, stops, pauses and resets guests."""

    client: LibvirtClient
    monitor: DomainMonitor
    exports: CheckpointExports
    networks: NetworkTable

    async def start(self, uuid: str) -> None:
        boot = partial(
            domains.start,
            uuid=check_uuid(uuid),
            owner=self.client.owner,
            networks=self.networks,
            find_connection=self.client.storage.rbd.connection,
        )

        async def start_locked() -> None:
            await self.exports.release_files(uuid, "the guest is starting")
            await self.client.guest_pool.call(f"start domain {uuid}", boot)

        await self.client.serial.run(uuid, start_locked())

    async def shutdown(self, uuid: str) -> None:
        operation = f"shut down domain {uuid}"
        try:
            await self.client.call_serialized(
                self.client.guest_pool,
                operation,
                uuid,
                domains.shutdown,
                seconds=POWER_BUTTON_SECONDS,
            )
        except BlixardError as error:
            # Treat a hung QEMU as a guest that ignores the button, so that callers do not wait.
            if error.code is not Code.UNAVAILABLE or not await self._is_qemu_busy(uuid):
                raise
            _log.info("the QEMU process of domain %s did not respond to the power button", uuid)

    async def destroy(self, uuid: str) -> None:
        await self.client.call_serialized(
            self.client.stop_pool, f"destroy domain {uuid}", uuid, domains.destroy
        )
        # Drop the cached state of the guest agent, so that it is not reported for the next boot.
        self.monitor.forget_agent(uuid)

    async def pause(self, uuid: str) -> None:
        await self.client.call_serialized(
            self.client.guest_pool, f"pause domain {uuid}", uuid, domains.pause
        )

    async def resume(self, uuid: str) -> None:
        await self.client.call_serialized(
            self.client.guest_pool, f"resume domain {uuid}", uuid, domains.resume
        )

    async def reset(self, uuid: str) -> None:
        await self.client.call_serialized(
            self.client.guest_pool, f"reset domain {uuid}", uuid, domains.reset
        )

    async def _is_qemu_busy(self, uuid: str) -> bool:
        query = partial(lookup.is_qemu_busy, uuid=uuid, owner=self.client.owner)
        return await self.client.connection.call(f"inspect domain {uuid}", query)
