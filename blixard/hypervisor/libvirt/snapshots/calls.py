"""Implements the libvirt backend's snapshot operations, serialized per domain."""

from __future__ import annotations

from functools import partial

from blixard.hypervisor.contract.snapshots import SeenSnapshot, check_order, check_snapshot
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints.jobs import Jobs
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.connection.main import Connection
from blixard.hypervisor.libvirt.domain.lifecycle import Function
from blixard.hypervisor.libvirt.snapshots import operations as snapshots
from blixard.hypervisor.networks.table import NetworkTable


class SnapshotCalls:
    """A mixin of LibvirtBackend, which sets the attributes."""

    _connection: Connection
    _guests: Apart
    _memories: Apart
    _serial: SerialWork
    _readings: Readings
    jobs: Jobs
    _owner: str
    _networks: NetworkTable

    async def snapshots(self, uuid: str) -> tuple[SeenSnapshot, ...]:
        list_snapshots = partial(snapshots.snapshots, uuid=check_uuid(uuid), owner=self._owner)
        return await self._connection.call(f"list the snapshots of domain {uuid}", list_snapshots)

    async def snapshot_create(self, uuid: str, name: str, description: str) -> None:
        act = partial(snapshots.create, name=check_snapshot(name), description=description)
        await self._long(f"take snapshot {name!r} of domain {uuid}", uuid, act)

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        act = partial(snapshots.delete, name=check_snapshot(name))
        await self._long(f"delete snapshot {name!r} of domain {uuid}", uuid, act)

    async def revert_note(self, uuid: str, order: int) -> None:
        check_uuid(uuid)
        note = partial(
            snapshots.note_revert, uuid=uuid, owner=self._owner, order=check_order(order)
        )
        call = self._guests.call(f"note a revert of domain {uuid}", note)
        await self._serial.run(uuid, call)

    async def snapshot_revert(self, uuid: str, name: str, *, run: bool | None = None) -> None:
        named = check_snapshot(name)
        act = partial(snapshots.revert, name=named, run=run, networks=self._networks)
        await self._long(f"revert domain {uuid} to snapshot {name!r}", uuid, act, back_to=name)

    async def _long(
        self, operation: str, uuid: str, function: Function, *, back_to: str = ""
    ) -> None:
        act = partial(function, uuid=check_uuid(uuid), owner=self._owner)

        async def in_its_turn() -> None:
            if back_to:
                await self._readings.before_revert(uuid, back_to)
            else:
                await self.jobs.make_way(uuid, "a snapshot is taken or deleted")
            await self._memories.call(operation, act, timeout_seconds=snapshots.TIMEOUT_SECONDS)

        # A stopping daemon does not wait: libvirtd finishes, and the next daemon sees the result.
        await self._serial.run(uuid, in_its_turn(), cut=True)
