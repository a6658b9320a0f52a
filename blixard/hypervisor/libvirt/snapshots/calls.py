"""Implements the libvirt backend's snapshot operations, serialized per domain."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from blixard.hypervisor.contract.snapshots import (
    ObservedSnapshot,
    check_request_number,
    check_snapshot_name,
)
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.snapshots import operations as snapshots
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_INTERRUPTION = "a snapshot is being taken or deleted"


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

    async def snapshot_create(
        self,
        uuid: str,
        name: str,
        description: str,
        *,
        disk_only: bool = False,
        quiesce: bool = True,
    ) -> None:
        check_snapshot_name(name)
        await self._run_locked(
            check_uuid(uuid), self._create(uuid, name, description, disk_only, quiesce)
        )

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        check_snapshot_name(name)
        await self._run_locked(check_uuid(uuid), self._delete(uuid, name))

    async def relocate_snapshots(self, uuid: str, paths: Mapping[str, str]) -> None:
        await self.client.call_serialized(
            self.client.guest_pool,
            f"relocate the snapshots of domain {uuid}",
            uuid,
            partial(snapshots.relocate, paths=paths),
        )

    async def record_revert(self, uuid: str, request_number: int) -> None:
        record = partial(
            snapshots.record_revert, request_number=check_request_number(request_number)
        )
        await self.client.call_serialized(
            self.client.guest_pool, f"record a snapshot revert of domain {uuid}", uuid, record
        )

    async def snapshot_revert(
        self, uuid: str, name: str, *, run: bool | None = None, generation_uuid: str = ""
    ) -> None:
        check_snapshot_name(name)
        await self._run_locked(check_uuid(uuid), self._revert(uuid, name, run, generation_uuid))

    async def _create(
        self, uuid: str, name: str, description: str, disk_only: bool, quiesce: bool
    ) -> None:
        await self.jobs.interrupt(uuid, _INTERRUPTION)
        operation = f"take snapshot {name!r} of domain {uuid}"
        tpm_directory = self.client.tpm_state_directory
        create = partial(
            snapshots.create,
            name=name,
            description=description,
            tpm_directory=tpm_directory,
            disk_only=disk_only,
            quiesce=quiesce,
        )
        disks: list[str] = []
        try:
            disks = await self._call(operation, uuid, create)
            for disk in disks:
                await self.client.storage.driver(disk).create_snapshot(disk, name)
            if disks:
                register = partial(snapshots.register, name=name, description=description)
                await self._call(operation, uuid, register)
        except BlixardError as error:
            # After UNAVAILABLE, libvirt may still complete the snapshot, and the caller retries.
            if error.code is not Code.UNAVAILABLE:
                with suppress(BlixardError):  # the first error is the cause
                    await self._discard(uuid, name, disks)
            raise
        finally:
            if disk_only:  # Repeat a thaw that has failed, and remove the note of the freeze.
                self.jobs.schedule_cleanup()

    async def _discard(self, uuid: str, name: str, disks: list[str]) -> None:
        """Remove the parts of a snapshot that has failed."""
        if all(snapshot.name != name for snapshot in await self.snapshots(uuid)):
            await self._delete(uuid, name)
            for disk in disks:
                await self.client.storage.driver(disk).delete_snapshot(disk, name)

    async def _delete(self, uuid: str, name: str) -> None:
        await self.jobs.interrupt(uuid, _INTERRUPTION)
        operation = f"delete snapshot {name!r} of domain {uuid}"
        find_disks = partial(snapshots.disks_to_delete_from, name=name)
        for disk in await self._call(operation, uuid, find_disks):
            await self.client.storage.driver(disk).delete_snapshot(disk, name)
        await self._call(operation, uuid, partial(snapshots.delete, name=name))

    async def _revert(self, uuid: str, name: str, run: bool | None, generation_uuid: str) -> None:
        await self.exports.before_revert(uuid, name)
        operation = f"revert domain {uuid} to snapshot {name!r}"
        for disk in await self._call(
            operation, uuid, partial(snapshots.stop_for_revert, name=name)
        ):
            await self.client.storage.driver(disk).revert_snapshot(disk, name)
        revert = partial(
            snapshots.revert,
            name=name,
            run=run,
            generation_uuid=generation_uuid,
            networks=self.networks,
            tpm_directory=self.client.tpm_state_directory,
        )
        await self._call(operation, uuid, revert)

    async def _run_locked(self, uuid: str, work: Coroutine[Any, Any, None]) -> None:
        # A snapshot operation is cancellable so that blixardd can stop without waiting for it.
        # After a restart, blixardd either finds that the operation has completed, or repeats it.
        await self.client.serial.run(uuid, work, cancellable=True)

    async def _call(self, operation: str, uuid: str, function: Callable[..., T]) -> T:
        call = partial(function, uuid=uuid, owner=self.client.owner)
        return await self.client.memory_pool.call(
            operation, call, timeout_seconds=snapshots.TIMEOUT_SECONDS
        )
