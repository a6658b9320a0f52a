"""Implements the libvirt backend's snapshot operations, serialized per domain."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from blixard.hypervisor.contract.snapshots import (
    ObservedSnapshot,
    check_request_number,
    check_snapshot_name,
)
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain.lifecycle import DomainAction
from blixard.hypervisor.libvirt.snapshots import operations as snapshots
from blixard.hypervisor.networks.table import NetworkTable


@dataclass(frozen=True)
class SnapshotCalls:
    """Lists, takes, deletes and reverts to snapshots."""

    client: LibvirtClient
    jobs: BackupJobs
    exports: CheckpointExports
    networks: NetworkTable

    async def snapshots(self, uuid: str) -> tuple[ObservedSnapshot, ...]:
        list_snapshots = partial(
            snapshots.list_snapshots, uuid=check_uuid(uuid), owner=self.client.owner
        )
        return await self.client.connection.call(
            f"list the snapshots of domain {uuid}", list_snapshots
        )

    async def snapshot_create(self, uuid: str, name: str, description: str) -> None:
        call = partial(snapshots.create, name=check_snapshot_name(name), description=description)
        await self._call_long_running(f"take snapshot {name!r} of domain {uuid}", uuid, call)

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        call = partial(snapshots.delete, name=check_snapshot_name(name))
        await self._call_long_running(f"delete snapshot {name!r} of domain {uuid}", uuid, call)

    async def record_revert(self, uuid: str, request_number: int) -> None:
        record = partial(
            snapshots.record_revert, request_number=check_request_number(request_number)
        )
        await self.client.call_serialized(
            self.client.guest_pool, f"record a snapshot revert of domain {uuid}", uuid, record
        )

    async def snapshot_revert(self, uuid: str, name: str, *, run: bool | None = None) -> None:
        checked_name = check_snapshot_name(name)
        call = partial(snapshots.revert, name=checked_name, run=run, networks=self.networks)
        await self._call_long_running(
            f"revert domain {uuid} to snapshot {name!r}", uuid, call, revert_to=name
        )

    async def _call_long_running(
        self, operation: str, uuid: str, function: DomainAction, *, revert_to: str = ""
    ) -> None:
        call = partial(function, uuid=check_uuid(uuid), owner=self.client.owner)

        async def call_locked() -> None:
            if revert_to:
                await self.exports.before_revert(uuid, revert_to)
            else:
                await self.jobs.interrupt(uuid, "a snapshot is being taken or deleted")
            await self.client.memory_pool.call(
                operation, call, timeout_seconds=snapshots.TIMEOUT_SECONDS
            )

        # The call is cancellable so that blixardd can stop without waiting for it. libvirtd
        # finishes the operation, and the next blixardd sees the result.
        await self.client.serial.run(uuid, call_locked(), cancellable=True)
