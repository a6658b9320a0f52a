"""Implements the source's side of a live or offline migration for the libvirt backend."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from blixard.hypervisor.contract.migration import (
    MigrationLimits,
    MigrationProgress,
    MigrationSockets,
    NativeEndpoint,
    TargetLayout,
    unresponsive_error,
)
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.libvirt.checkpoints.backup_job import has_rbd_disk
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import unresponsive as hung
from blixard.hypervisor.libvirt.migration import (
    confirmation,
    console_history,
    offline_files,
    send_queues,
    snapshots,
    vhost,
)
from blixard.hypervisor.libvirt.migration import limits as migration_limits
from blixard.hypervisor.libvirt.migration import live as migration
from blixard.hypervisor.libvirt.migration.offline_transfer import OfflineSender
from blixard.hypervisor.libvirt.migration.progress import MIB, Workload
from blixard.hypervisor.libvirt.migration.source import LiveSender
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

RECLAIM_TIMEOUT_SECONDS = 120.0
"""If the target becomes unreachable, libvirt ends the migration well within this time."""
_POLL_SECONDS = 0.2


class OutgoingMigrations:
    """Sends domains to other hosts, and controls the migrations that are in progress."""

    def __init__(self, client: LibvirtClient, exports: CheckpointExports) -> None:
        self._client = client
        self._exports = exports
        self._outgoing: dict[str, LiveSender | OfflineSender] = {}
        # The limits can change while a migration is being prepared and has no sender yet.
        self._limits: dict[str, MigrationLimits] = {}

    async def send(
        self,
        uuid: str,
        layout: TargetLayout,
        sockets: MigrationSockets,
        *,
        limits: MigrationLimits,
        on_progress: Callable[[MigrationProgress], None],
        native: NativeEndpoint | None = None,
        on_left: Callable[[], None] = lambda: None,
    ) -> bool:
        self._limits[check_uuid(uuid)] = limits

        def current_limits() -> MigrationLimits:
            return self._limits.get(uuid, limits)

        async def send_locked() -> bool:
            await self._check_responsive(uuid)
            await self._exports.before_disk_change(uuid, "the domain is migrating to another host")
            if layout.live:
                return await self._send_live(
                    uuid,
                    layout,
                    sockets,
                    current_limits,
                    on_progress,
                    native=native,
                    on_left=on_left,
                )
            # Always close the sender. If collecting the files fails, the sender never runs, and a
            # concurrent abort would wait for the sender forever.
            with closing(OfflineSender(current_limits(), on_progress)) as offline_sender:
                files = self._send_files(uuid, layout, sockets, offline_sender)
                return await self._track_outgoing(uuid, offline_sender, files)

        try:
            return await self._client.serial.run(uuid, send_locked(), cancellable=True)
        finally:
            self._limits.pop(uuid, None)

    async def set_migration_limits(self, uuid: str, limits: MigrationLimits) -> None:
        if check_uuid(uuid) in self._limits:
            self._limits[uuid] = limits
        if (sender := self._outgoing.get(uuid)) is not None:
            await sender.set_migration_limits(limits)

    async def abort_migration(self, uuid: str) -> bool:
        sender = self._outgoing.get(check_uuid(uuid))
        return sender is not None and await sender.stop()

    async def reclaim_guest(self, uuid: str) -> bool:
        check_uuid(uuid)
        return await self._client.serial.run(uuid, self._reclaim_guest(uuid), cancellable=True)

    async def live_migration_blocker(self, uuid: str) -> str:
        query = partial(
            migration.live_migration_blocker, uuid=check_uuid(uuid), owner=self._client.owner
        )
        await self._check_responsive(uuid)
        return await self._client.guest_pool.call(f"inspect domain {uuid}", query)

    async def guest_vhost_features(self, uuid: str) -> int:
        query = partial(vhost.guest_features, uuid=check_uuid(uuid), owner=self._client.owner)
        await self._check_responsive(uuid)
        return await self._client.guest_pool.call(f"read the NIC features of domain {uuid}", query)

    async def guest_qemu_version(self, uuid: str) -> int | None:
        query = partial(
            migration.guest_qemu_version, uuid=check_uuid(uuid), owner=self._client.owner
        )
        await self._check_responsive(uuid)
        return await self._client.guest_pool.call(f"read the QEMU version of domain {uuid}", query)

    async def export_snapshots(self, uuid: str) -> bytes:
        metadata = await self._call("list the snapshots", check_uuid(uuid), snapshots.read_metadata)
        return msgspec.msgpack.encode(metadata)

    async def _check_responsive(self, uuid: str) -> None:
        if reason := await self._unresponsive_reason(uuid):
            raise unresponsive_error(reason)

    async def _unresponsive_reason(self, uuid: str) -> str:
        query = partial(hung.check, uuid=uuid, owner=self._client.owner)
        return await self._client.connection.call(f"check the QEMU process of domain {uuid}", query)

    async def _send_live(
        self,
        uuid: str,
        layout: TargetLayout,
        sockets: MigrationSockets,
        current_limits: Callable[[], MigrationLimits],
        on_progress: Callable[[MigrationProgress], None],
        *,
        native: NativeEndpoint | None,
        on_left: Callable[[], None],
    ) -> bool:
        metadata, files = await self._call("list the snapshots and volumes", uuid, _list_files)
        with_snapshots = bool(metadata.snapshots)
        if with_snapshots:
            notes = msgspec.msgpack.encode(offline_files.relocate_metadata(metadata, layout))
            freeze = self._call("create overlays for the disks", uuid, snapshots.freeze_disks)
            files = await run_uninterrupted(freeze)
        else:
            notes = b""
        progress = _CombinedProgress(on_progress)
        if files or notes:
            offline_sender = OfflineSender(current_limits(), progress.on_files)
            transfer = offline_sender.run(sockets.files, files, notes, _do_nothing)
            if not await self._track_outgoing(uuid, offline_sender, transfer):
                return False
        if with_snapshots:
            set_aside = partial(snapshots.set_aside, metadata=metadata)
            await run_uninterrupted(self._call("set aside the snapshots", uuid, set_aside))
        log, name, workload, has_rbd = await self._call("inspect the devices", uuid, _inspect_guest)
        if native is not None:
            workload = workload._replace(compressed_bps=native.compressed_mib_per_second * MIB)
        # A killed QEMU keeps the locks of its RBD images for 30 s, and the guest's first write on
        # the target would wait that long. Let libvirt end such a process in an orderly way.
        may_kill = not has_rbd
        kill_when_confirmed = partial(confirmation.kill_when_confirmed, name, uuid)
        sender = LiveSender(
            self._client.uri,
            uuid,
            partial(
                migration.migrate,
                uuid=uuid,
                owner=self._client.owner,
                layout=layout,
                sockets=sockets,
                native=native,
                find_connection=self._client.storage.rbd.connection,
                disks_sent=with_snapshots and offline_files.ROOT_FILE in files,
            ),
            current_limits(),
            progress.on_guest,
            workload=workload,
            shorten_queues=(
                partial(send_queues.shorten, name, uuid, native) if native else _do_nothing
            ),
            on_switchover=partial(console_history.send, Path(log), sockets),
            wait_until_left=kill_when_confirmed if may_kill else _cannot_tell,
            on_left=on_left,
            unresponsive_reason=partial(self._unresponsive_reason, uuid),
            timeout_seconds=self._client.timeout_seconds,
        )
        return await self._track_outgoing(uuid, sender, sender.run())

    async def _send_files(
        self, uuid: str, layout: TargetLayout, sockets: MigrationSockets, sender: OfflineSender
    ) -> bool:
        collect = partial(
            offline_files.collect_domain,
            uuid=uuid,
            owner=self._client.owner,
            layout=layout,
            save_directory=self._client.save_directory,
        )
        metadata, files = await self._client.guest_pool.call(
            f"collect the definition and files of domain {uuid}", collect
        )
        files |= await asyncio.to_thread(
            offline_files.tpm_files, uuid, self._client.tpm_state_directory
        )

        async def undefine_source() -> None:
            undefine = partial(
                offline_files.undefine_keeping_files, uuid=uuid, owner=self._client.owner
            )
            await self._client.guest_pool.call(f"undefine domain {uuid}", undefine)

        return await sender.run(
            sockets.files, files, msgspec.msgpack.encode(metadata), undefine_source
        )

    async def _call(self, action: str, uuid: str, function: Callable[..., T]) -> T:
        call = partial(function, uuid=uuid, owner=self._client.owner)
        return await self._client.guest_pool.call(f"{action} of domain {uuid}", call)

    async def _track_outgoing(
        self, uuid: str, sender: LiveSender | OfflineSender, work: Coroutine[Any, Any, bool]
    ) -> bool:
        self._outgoing[uuid] = sender
        try:
            return await work
        finally:
            del self._outgoing[uuid]

    async def _reclaim_guest(self, uuid: str) -> bool:
        reclaim = partial(migration.reclaim_guest, uuid=uuid, owner=self._client.owner)
        try:
            async with asyncio.timeout(RECLAIM_TIMEOUT_SECONDS):
                while True:
                    is_here = await self._client.guest_pool.call(
                        f"reclaim domain {uuid} after a migration attempt", reclaim
                    )
                    if is_here is not None:
                        return is_here
                    await asyncio.sleep(_POLL_SECONDS)
        except TimeoutError as error:
            message = (
                f"libvirt is still migrating domain {uuid} after {RECLAIM_TIMEOUT_SECONDS:g} s"
            )
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=1.0) from error


class _CombinedProgress:
    """Reports one total for a live migration and for the files that were sent ahead of it."""

    def __init__(self, on_progress: Callable[[MigrationProgress], None]) -> None:
        self._on_progress = on_progress
        self._file_bytes = 0

    def on_files(self, progress: MigrationProgress) -> None:
        self._file_bytes = progress.bytes_done
        self._on_progress(progress)

    def on_guest(self, progress: MigrationProgress) -> None:
        done, total = (
            self._file_bytes + size for size in (progress.bytes_done, progress.bytes_total)
        )
        self._on_progress(replace(progress, bytes_done=done, bytes_total=total))


def _list_files(
    connect: Any, /, *, uuid: str, owner: str
) -> tuple[offline_files.DomainMetadata, dict[str, Path]]:
    """Return the snapshots' metadata and the read-only volumes. See `_inspect_guest`."""
    return (
        snapshots.read_metadata(connect, uuid=uuid, owner=owner),
        offline_files.read_only_volumes(connect, uuid=uuid, owner=owner),
    )


def _inspect_guest(connect: Any, /, *, uuid: str, owner: str) -> tuple[str, str, Workload, bool]:
    """Return the console log, the domain's name, the workload, and whether a disk is on RBD.

    The queries share one call, because each call opens a new connection to libvirt.
    """
    return (
        migration.console_log(connect, uuid=uuid, owner=owner),
        migration.domain_name(connect, uuid=uuid, owner=owner),
        migration_limits.inspect_workload(connect, uuid=uuid, owner=owner),
        has_rbd_disk(connect, uuid=uuid, owner=owner),
    )


async def _do_nothing() -> None:
    """Stand in for a step that this migration does not need."""


async def _cannot_tell() -> bool:
    """Leave it to the migration call to report that the guest has left."""
    return False
