"""Implements the libvirt backend's power operations, serialized per domain."""

from __future__ import annotations

import logging
from functools import partial

from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import lookup
from blixard.hypervisor.libvirt.guest.agent_watch import AgentWatch
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

PRESS_SECONDS = 5.0
"""Timeout for pressing the power button, which QEMU accepts either immediately or never."""

_log = logging.getLogger(__name__)


class PowerCalls:
    """A mixin of LibvirtBackend, which sets the attributes."""

    _connection: Connection
    _guests: Apart
    _ends: Apart
    _serial: SerialWork
    _readings: Readings
    _owner: str
    _networks: NetworkTable
    _watch: AgentWatch

    async def start(self, uuid: str) -> None:
        boot = partial(
            domains.start, uuid=check_uuid(uuid), owner=self._owner, networks=self._networks
        )

        async def in_its_turn() -> None:
            await self._readings.free_files(uuid, "the guest is started")
            await self._guests.call(f"start domain {uuid}", boot)

        await self._serial.run(uuid, in_its_turn())

    async def shutdown(self, uuid: str) -> None:
        operation = f"shut down domain {uuid}"
        try:
            await self._in_turn(
                self._guests, operation, uuid, domains.shutdown, seconds=PRESS_SECONDS
            )
        except BlixardError as error:
            # Treat a hung QEMU as a guest that ignores the button, so that callers do not wait.
            if error.code is not Code.UNAVAILABLE or not await self._is_held_up(uuid):
                raise
            _log.info("the QEMU of domain %s does not answer its power button", uuid)

    async def destroy(self, uuid: str) -> None:
        await self._in_turn(self._ends, f"destroy domain {uuid}", uuid, domains.destroy)
        self._watch.forget(uuid)  # else the next boot would inherit this agent state

    async def pause(self, uuid: str) -> None:
        await self._in_turn(self._guests, f"pause domain {uuid}", uuid, domains.pause)

    async def resume(self, uuid: str) -> None:
        await self._in_turn(self._guests, f"resume domain {uuid}", uuid, domains.resume)

    async def reset(self, uuid: str) -> None:
        await self._in_turn(self._guests, f"reset domain {uuid}", uuid, domains.reset)

    async def _in_turn(
        self,
        apart: Apart,
        operation: str,
        uuid: str,
        function: domains.Function,
        *,
        seconds: float | None = None,
    ) -> None:
        act = partial(function, uuid=check_uuid(uuid), owner=self._owner)
        await self._serial.run(uuid, apart.call(operation, act, timeout_seconds=seconds))

    async def _is_held_up(self, uuid: str) -> bool:
        query = partial(lookup.is_held_up, uuid=uuid, owner=self._owner)
        return await self._connection.call(f"look at domain {uuid}", query)
