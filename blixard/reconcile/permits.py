"""A node starts only what it has the permit for: its VMs, as the newest state has them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import UNSET

from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.reconcile.plan import Step
from blixard.reconcile.ports import Ports
from blixard.vm.permit_files import PermitFiles

UNDER_PERMIT = {Step.START, Step.RESUME, Step.REVERT}
"""The steps after which a guest runs that did not before."""


def keep(files: PermitFiles, vms: Mapping[str, VmRecord], changed: Iterable[VmRecord]) -> None:
    """Write the permits of a node's VMs, by UUID, and remove all others.

    The permit of a VM that moves is its operation's to write and to remove.

    :param changed: those of them that have changed since this last succeeded.
    :raises BlixardError: UNAVAILABLE where that is impossible now.
    """
    epochs = files.epochs
    if epochs.keys() != vms.keys():
        for uuid in epochs.keys() - vms.keys():
            files.withdraw(uuid)
        changed = (*changed, *(vms[uuid] for uuid in vms.keys() - epochs.keys()))
    for vm in changed:
        if vm.moving is UNSET:
            files.grant(vm.uuid, vm.permit_epoch)
    files.enforce()


def require_permit(ports: Ports, uuid: str) -> None:
    """Right before a guest is let run.

    :raises BlixardError: CONFLICT where the VM is not this node's to start any more, UNAVAILABLE
        where its permit cannot be written.
    """
    vm = ports.state().vms.get(uuid)
    if vm is None or vm.node != ports.node or vm.moving is not UNSET:
        raise BlixardError(Code.CONFLICT, f"node {ports.node} has no permit to run VM {uuid} now")
    ports.permits.grant(uuid, vm.permit_epoch)
