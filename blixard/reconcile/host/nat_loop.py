"""The control loop for a node's DNS names and forwarded ports on the `nat` network.

Both are derived only from the replicated state, so they follow a VM to another node and come back
after any restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.networks.forwarding import Forwarding, Route
from blixard.model.errors import BlixardError
from blixard.model.record import VmRecord
from blixard.reconcile.host.nat import Offer, is_on_nat, offer, remarks
from blixard.reconcile.local_vms import Residents
from blixard.reconcile.ports import Ports
from blixard.state.vm.addresses import subnet_of

_log = structlog.get_logger(__name__)

REST_SECONDS = 0.05
"""The pause between two rounds, so that a burst of changes causes one round."""
RETRY_SECONDS = 5.0
"""The retry interval. No event announces that a port is free or that libvirtd is back."""


class NatLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param ring: called with the UUID of a VM whose status remark has changed.
    """

    def __init__(
        self,
        ports: Ports,
        forwarding: Forwarding,
        *,
        beyond_loopback: bool,
        ring: Callable[[str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._forwarding = forwarding
        self._beyond_loopback = beyond_loopback
        self._ring = ring
        self._on_failure = on_failure
        self._seen: tuple[list[VmRecord], str] = ([], "")  # the node's VMs on nat, and its subnet
        self._for_ports, self._for_names = asyncio.Event(), asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The backend must be open."""
        for work in (self._follow(), self._keep_ports(), self._keep_names()):
            self._tasks.append(spawn(work, name="nat", on_failure=self._on_failure))

    async def close(self) -> None:
        """Close the forwarded ports. The names stay, because guests keep running without the
        daemon.
        """
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._forwarding.close()

    async def _follow(self) -> None:
        """Wake both tasks when the subnet or a VM on the `nat` network changes."""
        on_nat = Residents(self._ports.node, is_on_nat)
        async for _ in self._ports.watch():
            state = self._ports.state()
            subnet = subnet_of(state, self._ports.node)
            if on_nat.catch_up(state) or subnet != self._seen[1]:
                self._seen = (list(on_nat.vms.values()), subnet)
                self._for_ports.set()
                self._for_names.set()
            await asyncio.sleep(REST_SECONDS)

    def _offer(self) -> Offer:
        return offer(*self._seen, beyond_loopback=self._beyond_loopback)

    async def _keep_ports(self) -> None:
        failed: dict[Route, str] = {}
        while True:
            await _rung(self._for_ports, again=bool(failed))
            wanted = self._offer()
            failed = await self._forwarding.keep(wanted.routes)
            closed = [(route.uuid, route.forward, why) for route, why in failed.items()]
            old, new = dict(self._ports.remarks), remarks(wanted.closed + closed)
            self._ports.remarks.clear()
            self._ports.remarks.update(new)
            for uuid in {uuid for uuid, _ in old.items() ^ new.items()}:
                self._ring(uuid)

    async def _keep_names(self) -> None:
        """Update the names, even after a mere report: the network may have just been created.

        This is a separate task, so that port forwarding does not wait for a hung libvirtd.
        """
        failed = False
        while True:
            await _rung(self._for_names, again=failed)
            try:
                await self._ports.backend.name_guests(self._offer().names)
                failed = False
            except BlixardError as error:
                if not failed:
                    _log.warning("failed to update DNS names on network nat", error=str(error))
                failed = True


async def _rung(bell: asyncio.Event, *, again: bool) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(RETRY_SECONDS if again else None):
            await bell.wait()
    bell.clear()
