"""Client methods for VM snapshots."""

from __future__ import annotations

from blixard.client.calls.base import WAIT_GRACE, Calls, present
from blixard.model import requests as r
from blixard.model.vm import Power, Vm, VmSnapshot


class SnapshotCalls(Calls):
    """AsyncClient's methods for snapshots."""

    async def create_snapshot(
        self, vm: str, snapshot: str, *, description: str = "", disk_only: bool = False
    ) -> VmSnapshot:
        """Request a snapshot of a VM. Use `wait_snapshot` to wait until it is ready.

        `disk_only` omits the memory of a guest that is on.
        """
        request = r.CreateVmSnapshotRequest(
            name=vm, snapshot=snapshot, description=description, disk_only=disk_only
        )
        reply = await self._unary(request, r.VmSnapshotReply)
        return present(reply.snapshot, "snapshot")

    async def delete_snapshot(self, vm: str, snapshot: str) -> Vm:
        """Request the deletion of a snapshot."""
        request = r.DeleteVmSnapshotRequest(name=vm, snapshot=snapshot)
        return present((await self._unary(request, r.VmSnapshotReply)).vm, "vm")

    async def revert_vm(
        self, vm: str, snapshot: str, *, power: Power | None = None, dry_run: bool = False
    ) -> Vm:
        """Request that a VM revert to a snapshot.

        If `power` is None, the VM gets the power state that it had in the snapshot. A dry run
        only checks the request and reports its warnings.
        """
        request = r.RevertVmSnapshotRequest(
            name=vm, snapshot=snapshot, power=power, dry_run=dry_run
        )
        return present((await self._unary(request, r.VmSnapshotReply)).vm, "vm")

    async def snapshots(self, vm: str) -> r.ListVmSnapshotsReply:
        """List a VM's snapshots, oldest first, and any pending revert."""
        return await self._unary(r.ListVmSnapshotsRequest(name=vm), r.ListVmSnapshotsReply)

    async def wait_snapshot(
        self, vm: str, snapshot: str, *, timeout_seconds: float = 300.0
    ) -> r.VmSnapshotReply:
        """Wait until the pending creation or deletion of a snapshot, or a revert to it, is done.

        :raises BlixardError: the snapshot's error, or DEADLINE_EXCEEDED.
        """
        request = r.WaitVmSnapshotRequest(
            name=vm, snapshot=snapshot, timeout_seconds=timeout_seconds
        )
        return await self._unary(
            request, r.VmSnapshotReply, timeout_seconds=timeout_seconds + WAIT_GRACE
        )
