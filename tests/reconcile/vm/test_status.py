"""The state and message that are derived from an observation of a VM."""

from __future__ import annotations

import pytest

from blixard.hypervisor.contract.backend import DomainState
from blixard.model.replicated.records import VmReport
from blixard.model.vm import VmState
from blixard.reconcile.vm.status import derive_status
from tests.reconcile.vm.test_plan import OFF, ON, observation, record

D = DomainState
PROCESS_EXITED = "its process had exited when libvirtd restarted"


def settled(state: VmState, message: str = "") -> VmReport:
    return VmReport(state=state, message=message, power_generation=2)


@pytest.mark.parametrize(
    ("vm", "observed", "wanted"),
    [
        (record(ON, settled=True), observation(D.RUNNING), (VmState.RUNNING, "")),
        (record(ON, settled=True), observation(D.PAUSED, reason="disk"), (VmState.PAUSED, "disk")),
        # A forced stop while libvirtd reconnects to its guests is not a failure.
        (
            record(OFF, stop_force=True),
            observation(D.FAILED, reason=PROCESS_EXITED),
            (VmState.STOPPED, ""),
        ),
        (
            record(OFF, reported=settled(VmState.STOPPED)),
            observation(D.FAILED, reason=PROCESS_EXITED),
            (VmState.STOPPED, ""),
        ),
        # A guest can fail during a graceful stop, or at any time while it runs.
        (record(OFF), observation(D.FAILED, reason="crashed"), (VmState.FAILED, "crashed")),
        (
            record(ON, reported=settled(VmState.RUNNING)),
            observation(D.FAILED, reason=PROCESS_EXITED),
            (VmState.FAILED, PROCESS_EXITED),
        ),
        # A restarted libvirtd forgets why a guest stopped.
        (
            record(ON, reported=settled(VmState.FAILED, "crashed")),
            observation(D.STOPPED),
            (VmState.FAILED, "crashed"),
        ),
        (record(ON, stop_force=True), observation(D.FAILED, reason="x"), (VmState.FAILED, "x")),
    ],
)
def test_derived_status(vm, observed, wanted) -> None:
    assert derive_status(vm, observed) == wanted


def test_drift_is_reported_together_with_the_reason() -> None:
    note = "the domain definition was changed outside Blixard (memory, vCPUs)"
    vm, changed = record(ON, settled=True), ("memory", "vcpus")
    assert derive_status(vm, observation(D.RUNNING, changed=changed)) == (VmState.RUNNING, note)
    paused = observation(D.PAUSED, changed=changed, reason="disk error")
    assert derive_status(vm, paused) == (VmState.PAUSED, f"disk error; {note}")
