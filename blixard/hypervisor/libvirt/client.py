"""Holds the connections to one libvirtd, and the locks that serialize each domain's calls."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from blixard.hypervisor.host.check import check_owner, check_uuid
from blixard.hypervisor.host.fenced_guests import FencedGuests
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.hypervisor.libvirt.domain.lifecycle import DomainAction
from blixard.hypervisor.storage.drivers import StorageDrivers

GUEST_CALLS_MAX = 8
"""Maximum concurrent calls that may wait for QEMU.

A call to a hung QEMU occupies its slot until that QEMU process is killed.
"""

STOP_CALLS_MAX = 6
"""Maximum concurrent forced stops, in a separate pool that hung guests cannot exhaust.

Each takes a second or two, nearly all of it waiting for QEMU to exit.
"""

MEMORY_CALLS_MAX = 4
"""Maximum concurrent calls that save or restore guest memory, which takes minutes."""


class LibvirtClient:
    """Gives the parts of the backend access to libvirtd.

    `connection` serves the calls that never wait for a guest. Three pools serve the calls that can
    wait: `stop_pool` for forced stops, `memory_pool` for saving and restoring guest memory, and
    `guest_pool` for all others. `serial` has one lock per domain UUID, and refuses calls for the
    guests in `fenced`, whose QEMU processes are stopped (SIGSTOP) for fencing. `save_directory` and
    `tpm_state_directory` are libvirt's directories for managed save files and for TPM states.

    :param directory: libvirtd's ``/var/lib/libvirt``, as this process sees it.
    """

    def __init__(
        self,
        connection: Connection,
        *,
        uri: str,
        owner: str,
        timeout_seconds: float,
        directory: Path,
    ) -> None:
        self.connection = connection
        self.uri = uri
        self.owner = check_owner(owner)
        self.timeout_seconds = timeout_seconds
        self.save_directory = directory / "qemu/save"
        self.tpm_state_directory = directory / "swtpm"
        self.storage = StorageDrivers(self.libvirt_version)
        self.fenced = FencedGuests()
        self.serial = KeyedQueue(self.fenced.check)
        pool = partial(DedicatedPool, uri, timeout_seconds=timeout_seconds)
        self.guest_pool = pool("libvirt-guest", GUEST_CALLS_MAX)
        self.stop_pool = pool("libvirt-end", STOP_CALLS_MAX)
        self.memory_pool = pool("libvirt-memory", MEMORY_CALLS_MAX)

    async def open(self) -> None:
        """Connect to libvirtd. Raises UNAVAILABLE on failure."""
        await self.connection.open()
        for pool in (self.guest_pool, self.stop_pool, self.memory_pool):
            pool.open()

    async def close(self) -> None:
        """Disconnect, without waiting for running calls."""
        for pool in (self.guest_pool, self.stop_pool, self.memory_pool):
            pool.close()
        await self.connection.close()

    async def libvirt_version(self) -> int:
        """Return the version of libvirtd, such as 9000000 for 9.0.0."""
        return await self.connection.call(
            "read libvirt's version", lambda connect: int(connect.getLibVersion())
        )

    async def call_serialized(
        self,
        pool: DedicatedPool,
        operation: str,
        uuid: str,
        function: DomainAction,
        *,
        seconds: float | None = None,
    ) -> None:
        """Run `function` for a domain in `pool`, while holding the domain's lock."""
        call = partial(function, uuid=check_uuid(uuid), owner=self.owner)
        await self.serial.run(uuid, pool.call(operation, call, timeout_seconds=seconds))
