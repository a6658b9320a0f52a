"""Requests and replies for VM snapshots."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Power, Vm, VmSnapshot


class CreateVmSnapshotRequest(Value, frozen=True):
    """`dry_run` returns the reply that the call would get, and changes nothing.

    `disk_only` omits the memory of a guest that is on.
    """

    name: str = ""
    snapshot: str = ""
    description: str = ""
    dry_run: bool = False
    disk_only: bool = False
    expect_uuid: str = ""


class DeleteVmSnapshotRequest(Value, frozen=True):
    name: str = ""
    snapshot: str = ""
    dry_run: bool = False
    expect_uuid: str = ""


class RevertVmSnapshotRequest(Value, frozen=True):
    """`power` is RUNNING or STOPPED; None means as it was when the snapshot was taken."""

    name: str = ""
    snapshot: str = ""
    power: Power | None = None
    dry_run: bool = False
    expect_uuid: str = ""


class ListVmSnapshotsRequest(Value, frozen=True):
    name: str = ""


class ListVmSnapshotsReply(Value, frozen=True):
    """Oldest first. `reverting_to` names the snapshot of a pending revert."""

    snapshots: tuple[VmSnapshot, ...] = ()
    reverting_to: str = ""


class WaitVmSnapshotRequest(Value, frozen=True):
    name: str = ""
    snapshot: str = ""
    timeout_seconds: float = 0.0


class VmSnapshotReply(Value, frozen=True):
    """`snapshot` is None if the snapshot no longer exists."""

    changed: bool = False
    snapshot: VmSnapshot | None = None
    vm: Vm | None = None
    warnings: tuple[str, ...] = ()
