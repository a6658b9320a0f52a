"""Requests and replies for failover to a replica, and for the old disks that it leaves behind.

Class names call a failover a "recovery". An old disk is a disk that stays on the VM's former node
after a failover.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.vm import Vm
from blixard.model.vm_recovery import OldDisk, VmRecovery


class RebuildVmRequest(Value, frozen=True):
    """Gives the stopped VM `name` a new root disk from `image`, which must name a version.

    The VM stays stopped. A dry run also accepts a running VM, and assumes that the root disk has
    first grown to `assumed_disk_mib`. A real run ignores that field.
    """

    name: str = ""
    image: str = ""
    dry_run: bool = False
    assumed_disk_mib: int = 0
    expect_uuid: str = ""


class RebuildVmReply(Value, frozen=True):
    """`changed` is false if the VM has the image already. `old_disk` keeps the former root disk."""

    changed: bool = False
    vm: Vm | None = None
    old_disk: str = ""
    warnings: tuple[str, ...] = ()


class RecoverVmRequest(Value, frozen=True):
    """Fails the VM `name` over to its replica on `node`.

    If `node` is empty, the newest replica is used. `host_is_off` is the operator's confirmation
    that the VM's host is powered off. `from_node` is the node that the confirmation refers to. If
    the VM is not on `from_node`, the failover counts as already done, and the call changes nothing.
    `force` overrides the VM's placement constraints.

    `old_disk` is the ID of an old disk to use instead of a replica. A reachable node first shuts
    the guest down. `force` then also accepts the risks to data that the refusal has named. If the
    old disk belongs to a former tenant, `tenant` must name the VM's tenant, which gets its data.

    `keep_disks` fails nothing over. It accepts the VM's rolled-back disks, and the newer replicas
    become old disks.
    """

    name: str = ""
    node: str = ""
    from_node: str = ""
    host_is_off: bool = False
    force: bool = False
    dry_run: bool = False
    old_disk: str = ""
    keep_disks: bool = False
    tenant: str = ""
    expect_uuid: str = ""


class RecoverVmReply(Value, frozen=True):
    """If `changed` is false, `recovery` is the VM's previous failover, if any."""

    vm: Vm | None = None
    recovery: VmRecovery | None = None
    changed: bool = False


class CheckVmDisksRequest(Value, frozen=True):
    """Asks a VM's node whether a disk of the VM is lost (missing or damaged).

    The call fails if the VM's record no longer has the given `revision`. `end_guest` powers the
    guest off if a disk is lost. `confirm_off` checks no disk, and powers off the guest of a VM that
    should be stopped. `old_disk` asks the node of that old disk to check those files instead.
    """

    name: str = ""
    revision: int = 0
    end_guest: bool = False
    confirm_off: bool = False
    old_disk: str = ""


class CheckVmDisksReply(Value, frozen=True):
    """`lost` describes the lost disk; '' if all disks are intact."""

    lost: str = ""


class ListOldDisksRequest(Value, frozen=True):
    """`name` is the VM's name at the time of the failover."""

    name: str = ""
    node: str = ""
    tenant: str = ""
    page_size: int = 0
    page_token: str = ""


class ListOldDisksReply(Value, frozen=True):
    old_disks: tuple[OldDisk, ...] = ()
    next_page_token: str = ""


class DeleteOldDiskRequest(Value, frozen=True):
    """`data_lost` confirms the deletion of a VM's best reachable recovery point."""

    id: str = ""
    data_lost: bool = False


class DeleteOldDiskReply(Value, frozen=True):
    """`old_disk` is set if the deletion is still pending because the node is unreachable."""

    old_disk: OldDisk | None = None
