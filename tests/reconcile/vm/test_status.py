"""The state and the message of a VM after a look."""

from __future__ import annotations

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.record import VmReport
from blixard.model.vm import VmState
from blixard.reconcile.vm.status import derive_status
from tests.reconcile.vm.test_plan import OFF, ON, record, seen

D = DomainState
GONE = "its process was gone when libvirtd came back"


def settled(state: VmState, message: str = "") -> VmReport:
    return VmReport(state=state, message=message, power_generation=2)


@pytest.mark.parametrize(
    ("vm", "observed", "wanted"),
    [
        (record(ON, settled=True), seen(D.RUNNING), (VmState.RUNNING, "")),
        (record(ON, settled=True), seen(D.PAUSED, reason="disk"), (VmState.PAUSED, "disk")),
        # Switched off by order while libvirtd still found its guests again: it did not fail.
        (record(OFF, stop_force=True), seen(D.FAILED, reason=GONE), (VmState.STOPPED, "")),
        (
            record(OFF, reported=settled(VmState.STOPPED)),
            seen(D.FAILED, reason=GONE),
            (VmState.STOPPED, ""),
        ),
        # One that was asked to power off may fail on the way, and one that runs at any time.
        (record(OFF), seen(D.FAILED, reason="crashed"), (VmState.FAILED, "crashed")),
        (
            record(ON, reported=settled(VmState.RUNNING)),
            seen(D.FAILED, reason=GONE),
            (VmState.FAILED, GONE),
        ),
        # libvirt forgets why a guest is off when it is restarted.
        (
            record(ON, reported=settled(VmState.FAILED, "crashed")),
            seen(D.STOPPED),
            (VmState.FAILED, "crashed"),
        ),
        (record(ON, stop_force=True), seen(D.FAILED, reason="x"), (VmState.FAILED, "x")),
    ],
)
def test_told(vm, observed, wanted) -> None:
    assert derive_status(vm, observed) == wanted


def test_changes_by_others_are_told_beside_the_reason() -> None:
    note = "its definition was changed outside Blixard (memory, vCPUs)"
    vm, changed = record(ON, settled=True), ("memory", "vcpus")
    assert derive_status(vm, seen(D.RUNNING, changed=changed)) == (VmState.RUNNING, note)
    paused = seen(D.PAUSED, changed=changed, reason="disk error")
    assert derive_status(vm, paused) == (VmState.PAUSED, f"disk error; {note}")
