"""Client methods for volumes: disks that outlive the VMs they are attached to."""

from __future__ import annotations

from blixard.client.calls.base import WAIT_GRACE, Calls, present
from blixard.model import requests as r
from blixard.model.volume import DeletionProtection, Volume

_PROTECTION = {True: DeletionProtection.ENABLED, False: DeletionProtection.DISABLED, None: None}


class VolumeCalls(Calls):
    """AsyncClient's methods for volumes."""

    async def create_volume(
        self,
        name: str,
        size_mib: int,
        *,
        tenant: str = "",
        pool: str = "",
        deletion_protection: bool = False,
        node: str = "",
    ) -> Volume:
        """Create an empty volume. Without `node`, the volume follows its first VM.

        To wait until it is ready, call the method `volume` with `wait_seconds`.
        """
        request = r.CreateVolumeRequest(
            name=name,
            size_mib=size_mib,
            tenant=tenant,
            pool=pool,
            deletion_protection=_PROTECTION[deletion_protection or None],
            node=node,
        )
        return _volume_of(await self._unary(request, r.VolumeReply))

    async def resize_volume(self, name: str, size_mib: int) -> Volume:
        """Grow a volume, even while a running guest uses it."""
        request = r.ResizeVolumeRequest(name=name, size_mib=size_mib)
        return _volume_of(await self._unary(request, r.VolumeReply))

    async def delete_volume(self, name: str) -> r.VolumeReply:
        """Delete a volume that is not attached to a VM.

        The reply contains the volume if the deletion is still in progress.
        """
        return await self._unary(r.DeleteVolumeRequest(name=name), r.VolumeReply)

    async def apply_volume(
        self,
        name: str,
        *,
        size_mib: int = 0,
        absent: bool = False,
        dry_run: bool = False,
        tenant: str = "",
        pool: str = "",
        deletion_protection: bool | None = None,
        node: str = "",
        create_only: bool = False,
        expect_revision: int = 0,
    ) -> r.ApplyVolumeReply:
        """Bring a volume to the declared state. `dry_run` only reports what would change.

        :param pool: the storage pool, or ``default`` for the node's data directory. Naming a
            different pool moves the volume, and '' leaves the volume where it is.
        :param deletion_protection: None leaves the protection unchanged.
        :param node: the node of a new or detached volume. Naming another node moves the volume.
        :param create_only: fail with ALREADY_EXISTS if the volume exists.
        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        """
        request = r.ApplyVolumeRequest(
            name=name,
            size_mib=size_mib,
            absent=absent,
            dry_run=dry_run,
            tenant=tenant,
            pool=pool,
            deletion_protection=_PROTECTION[deletion_protection],
            node=node,
            create_only=create_only,
            expect_revision=expect_revision,
        )
        return await self._unary(request, r.ApplyVolumeReply)

    async def volume(
        self, name: str, *, wait_seconds: float = 0.0, wait_for_move: bool = False
    ) -> Volume:
        """Return a volume, waiting up to `wait_seconds` for its last change to finish.

        :param wait_for_move: also wait until a move to another pool or node has finished or failed.
        :raises BlixardError: NOT_FOUND; DEADLINE_EXCEEDED if the wait times out.
        """
        request = r.GetVolumeRequest(
            name=name, wait_seconds=wait_seconds, wait_for_move=wait_for_move
        )
        time_limit = wait_seconds + WAIT_GRACE if wait_seconds else None
        return _volume_of(await self._unary(request, r.VolumeReply, timeout_seconds=time_limit))

    async def volumes(
        self, *, node: str = "", vm: str = "", tenant: str = ""
    ) -> tuple[Volume, ...]:
        """List the volumes that match all given filters."""
        request = r.ListVolumesRequest(node=node, vm=vm, tenant=tenant)
        return (await self._unary(request, r.ListVolumesReply)).volumes


def _volume_of(reply: r.VolumeReply) -> Volume:
    return present(reply.volume, "volume")
