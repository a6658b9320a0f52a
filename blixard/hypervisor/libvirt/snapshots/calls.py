"""Implements the libvirt backend's snapshot operations, serialized per domain."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from blixard.hypervisor.contract.snapshots import SeenSnapshot, check_order, check_snapshot
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.checkpoints.jobs import Jobs
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain.lifecycle import Function
from blixard.hypervisor.libvirt.snapshots import operations as snapshots
from blixard.hypervisor.networks.table import NetworkTable


@dataclass(frozen=True)
class SnapshotCalls:
    """Lists, takes, deletes and reverts to snapshots."""

    client: LibvirtClient
    jobs: Jobs
    readings: Readings
    networks: NetworkTable

    async def snapshots(self, uuid: str) -> tuple[SeenSnapshot, ...]:
        list_snapshots = partial(
            snapshots.snapshots, uuid=check_uuid(uuid), owner=self.client.owner
        )
        return await self.client.connection.call(
            f"list the snapshots of domain {uuid}", list_snapshots
        )

    async def snapshot_create(self, uuid: str, name: str, description: str) -> None:
        act = partial(snapshots.create, name=check_snapshot(name), description=description)
        await self._long(f"take snapshot {name!r} of domain {uuid}", uuid, act)

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        act = partial(snapshots.delete, name=check_snapshot(name))
        await self._long(f"delete snapshot {name!r} of domain {uuid}", uuid, act)

    async def revert_note(self, uuid: str, order: int) -> None:
        note = partial(snapshots.note_revert, order=check_order(order))
        await self.client.call_serialized(
            self.client.guests, f"record a snapshot revert of domain {uuid}", uuid, note
        )

    async def snapshot_revert(self, uuid: str, name: str, *, run: bool | None = None) -> None:
        named = check_snapshot(name)
        act = partial(snapshots.revert, name=named, run=run, networks=self.networks)
        await self._long(f"revert domain {uuid} to snapshot {name!r}", uuid, act, back_to=name)

    async def _long(
        self, operation: str, uuid: str, function: Function, *, back_to: str = ""
    ) -> None:
        act = partial(function, uuid=check_uuid(uuid), owner=self.client.owner)

        async def in_its_turn() -> None:
            if back_to:
                await self.readings.before_revert(uuid, back_to)
            else:
                await self.jobs.make_way(uuid, "a snapshot is being taken or deleted")
            await self.client.memories.call(
                operation, act, timeout_seconds=snapshots.TIMEOUT_SECONDS
            )

        # A stopping daemon does not wait: libvirtd finishes, and the next daemon sees the result.
        await self.client.serial.run(uuid, in_its_turn(), cut=True)
