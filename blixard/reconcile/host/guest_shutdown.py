"""Shuts a host's guests down before the host powers off. Needs no quorum.

The stops are not reported, so the state still shows which VMs must start after the next boot.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress

import structlog

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.errors import BlixardError
from blixard.model.vm import Power
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import ACPI_REPEAT_SECONDS, is_off

_log = structlog.get_logger(__name__)

POLL_SECONDS = 0.5
"""How often a guest is observed. The only consumer of the hypervisor's events has stopped."""
PAUSE_SECONDS = 10.0
"""How long a guest that must not be resumed is given to continue, before it is powered off."""
POWER_OFF_SECONDS = 15.0


class GuestShutdown:
    """Stops each guest independently, so that a guest that hangs delays no other guest.

    Stop the VM loops first. `remaining` has the UUIDs of the VMs that are not done yet.

    :param deadline: the loop time at which the remaining guests are powered off.
    :param is_due: returns whether the guest with this UUID gets the power button now.
    """

    def __init__(
        self, ports: ReconcilePorts, deadline: float, is_due: Callable[[str], bool]
    ) -> None:
        self._ports = ports
        self._deadline = deadline
        self._is_due = is_due
        state = ports.state()
        incoming = (
            vm.uuid
            for vm in state.vms.values()
            if vm.moving and state.operations[vm.moving].target == ports.node
        )
        self.remaining = {*(vm.uuid for vm in state.vms_on(ports.node)), *incoming}

    async def run(self) -> None:
        """Return once all guests are off, and their last writes are replicated if possible."""
        await asyncio.gather(*map(self._stop, sorted(self.remaining)))

    async def _stop(self, uuid: str) -> None:
        is_done = False
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._deadline):
                is_done = await self._press_until_off(uuid)
        if not is_done:
            await self._power_off(uuid)
        for hook in self._ports.before_stop_hooks:
            await hook(uuid)
        self.remaining.discard(uuid)

    async def _press_until_off(self, uuid: str) -> bool:
        """Return False if the guest cannot shut down. The guard ends a frozen guest."""
        ports, clock = self._ports, asyncio.get_running_loop().time
        pressed_at, active_at, last_error = -math.inf, clock(), ""
        while not ports.fencing.is_frozen(uuid):
            try:
                # The last step of the VM's worker may still start the guest, or resume it.
                is_busy = ports.vm_locks.lock(uuid).locked()
                observed = await ports.backend.observe(uuid)
                if observed is None or is_off(observed):
                    if not is_busy:
                        return True
                elif observed.state is not DomainState.PAUSED or self._may_resume(uuid):
                    active_at = clock()
                    if self._is_due(uuid) and active_at - pressed_at >= ACPI_REPEAT_SECONDS:
                        pressed_at = active_at
                        await ports.backend.shutdown(uuid)
                elif not is_busy and clock() - active_at >= PAUSE_SECONDS:
                    return False
            except BlixardError as error:
                if str(error) != last_error:
                    _log.warning("failed to shut a guest down", uuid=uuid, error=str(error))
                last_error = str(error)
            await asyncio.sleep(POLL_SECONDS)
        return True

    def _may_resume(self, uuid: str) -> bool:
        """Return whether only a user's request keeps the guest paused.

        The power button resumes a guest. A guest that a migration or a disk move has paused could
        then write to disks that its VM has already left.
        """
        vm = self._ports.state().vms.get(uuid)
        if vm is None or vm.node != self._ports.node or self._ports.vm_locks.lock(uuid).locked():
            return False
        return vm.power is Power.PAUSED and not vm.moving

    async def _power_off(self, uuid: str) -> None:
        _log.warning("powering off a guest that has not shut down", uuid=uuid)
        try:
            async with asyncio.timeout(POWER_OFF_SECONDS):
                await self._ports.backend.destroy(uuid)
        except (BlixardError, TimeoutError) as error:
            _log.error("failed to power off a guest", uuid=uuid, error=str(error) or "timed out")
