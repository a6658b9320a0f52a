"""Keeps a node's run permit files in line with the state. A node starts only its own VMs.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from msgspec import UNSET

from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import Step

STEPS_NEEDING_PERMIT = {Step.START, Step.RESUME, Step.REVERT}
"""The steps that make a guest run, and therefore require the run permit."""


def sync_permits(
    files: PermitFiles,
    vms: Mapping[str, VmRecord],
    changed: Iterable[VmRecord],
    start_blocker: Callable[[VmRecord], str],
) -> None:
    """Write the run permits for a node's `vms`, keyed by UUID, and remove all other permits.

    The permit of a migrating VM is written and removed by its migration instead.

    :param changed: the VMs that have changed since the last successful call.
    :param start_blocker: returns why a VM must not get its permit yet; see `Fencing`. For example,
        after a host boot, a VM with automatic failover must first be registered with the
        self-fencing service (blixard-guard). Otherwise Blixard's libvirt hook would let the guest
        start without checking the node's lease.
    :raises BlixardError: UNAVAILABLE if the files cannot be updated now.
    """
    epochs = files.epochs
    if epochs.keys() != vms.keys():
        for uuid in epochs.keys() - vms.keys():
            files.revoke(uuid)
        changed = (*changed, *(vms[uuid] for uuid in vms.keys() - epochs.keys()))
    for vm in changed:
        if vm.moving is UNSET and not start_blocker(vm):
            files.grant(vm.uuid, vm.permit_epoch)
    files.enforce()


def require_permit(ports: ReconcilePorts, uuid: str) -> None:
    """Check that this node owns the VM and write its permit. Call right before running a guest.

    :raises BlixardError: CONFLICT if this node may no longer start the VM, and UNAVAILABLE if the
        permit cannot be written.
    """
    vm = ports.state().vms.get(uuid)
    if vm is None or vm.node != ports.node or vm.moving is not UNSET:
        raise BlixardError(
            Code.CONFLICT, f"node {ports.node} does not currently hold the run permit of VM {uuid}"
        )
    ports.permits.grant(uuid, vm.permit_epoch)


def renew_migration_permit(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Like `require_permit`, for a step of a migration that began with the record `vm`.

    :raises BlixardError: CONFLICT if the VM has failed over during the step.
    """
    current = ports.state().vms.get(vm.uuid)
    if current is None or (current.node, current.permit_epoch) != (ports.node, vm.permit_epoch):
        raise BlixardError(Code.CONFLICT, f"VM {vm.name} has left node {ports.node}")
    ports.permits.grant(vm.uuid, vm.permit_epoch)
