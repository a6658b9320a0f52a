"""Detects possible changes of a guest's IP address, for which libvirt has no event.

Nothing is polled. libvirt's dnsmasq helper rewrites a network's status file for each DHCP lease,
which inotify reports. Changes to the neighbour table come from rtnetlink.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

import structlog

from blixard.aiokit.filewatch import watch_files
from blixard.aiokit.tasks import cancel_and_raise
from blixard.hypervisor.networks.neighbours import NeighbourWatch
from blixard.model.errors import BlixardError, Code

# The network driver's lease directory (the same LOCALSTATEDIR in every distribution).
LEASE_DIRECTORY = Path("/var/lib/libvirt/dnsmasq")
RETRY_SECONDS_MIN = 0.5
RETRY_SECONDS_MAX = 60.0

_log = structlog.get_logger(__name__)

Leases = dict[str, tuple[str, ...]]


class AddressWatch:
    """Reports the domains whose addresses may have changed, until closed.

    :param read_leases: reads the addresses leased on the network ``nat``, by MAC.
    :param on_change: called on the event loop with a domain's uuid.
    """

    def __init__(
        self,
        *,
        read_leases: Callable[[], Awaitable[Leases]],
        on_change: Callable[[str], None],
        directory: Path = LEASE_DIRECTORY,
    ) -> None:
        self._read_leases = read_leases
        self._on_change = on_change
        self._directory = directory
        self._uuid_by_mac: dict[str, str] = {}  # MAC -> uuid
        self._neighbours = NeighbourWatch(self._on_address_change)
        self._task: asyncio.Task[None] | None = None

    def open(self) -> None:
        """Start watching."""
        try:
            self._neighbours.open()
        except OSError as error:
            _log.warning("cannot watch for guest address changes on bridges: %s", error)
        self.watch_leases()

    async def close(self) -> None:
        """Stop watching. Idempotent. Raises the error, if any, that ended the lease watcher."""
        self._neighbours.close()
        task, self._task = self._task, None
        if task is not None:
            await cancel_and_raise(task)

    def watch_leases(self) -> None:
        """Start the lease watcher unless it is running.

        The watcher exits if libvirt does not support networks, or if the lease directory is missing
        because libvirt has never had a network. A later call starts the watcher again.
        """
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._watch_leases())

    def register_macs(self, uuid: str, macs: Iterable[str]) -> None:
        """Record that a domain has, or is about to have, NICs with these MAC addresses."""
        self._uuid_by_mac.update(dict.fromkeys(macs, uuid))

    def macs(self, uuid: str) -> tuple[str, ...]:
        """Return the MAC addresses of a domain's current and former NICs."""
        return tuple(mac for mac, owner in self._uuid_by_mac.items() if owner == uuid)

    def forget(self, uuid: str) -> None:
        """Drop the MAC addresses of a removed domain."""
        self._uuid_by_mac = {
            mac: owner for mac, owner in self._uuid_by_mac.items() if owner != uuid
        }

    def _on_address_change(self, mac: str) -> None:
        if not mac:  # notifications were lost, so any domain may have changed
            for uuid in sorted(set(self._uuid_by_mac.values())):
                self._on_change(uuid)
        elif mac in self._uuid_by_mac:
            self._on_change(self._uuid_by_mac[mac])

    async def _watch_leases(self) -> None:
        previous: Leases = {}
        try:
            async with watch_files(self._directory) as watch:
                while True:
                    current = await self._read_with_retries()
                    for mac in sorted(current.keys() | previous.keys()):
                        if current.get(mac) != previous.get(mac):
                            self._on_address_change(mac)
                    previous = current
                    if not await watch.changed():
                        return
        except (OSError, BlixardError) as error:
            _log.info("cannot watch the DHCP leases: %s", error)

    async def _read_with_retries(self) -> Leases:
        """Read the leases, retrying while libvirt is unavailable. Other errors propagate."""
        delay = RETRY_SECONDS_MIN
        while True:
            try:
                return await self._read_leases()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
                _log.debug("failed to read the DHCP leases, retrying: %s", error)
            await asyncio.sleep(delay)
            delay = min(2 * delay, RETRY_SECONDS_MAX)
