from __future__ import annotations

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import DomainState  # noqa: E402
from blixard.hypervisor.libvirt.domain.states import disk_error_reason, domain_state  # noqa: E402


@pytest.mark.parametrize(
    ("state", "reason", "expected"),
    [
        ("RUNNING", "RUNNING_BOOTED", DomainState.RUNNING),
        ("BLOCKED", "BLOCKED_UNKNOWN", DomainState.RUNNING),
        ("PAUSED", "PAUSED_USER", DomainState.PAUSED),
        ("PMSUSPENDED", "PMSUSPENDED_UNKNOWN", DomainState.PAUSED),
        ("SHUTDOWN", "SHUTDOWN_USER", DomainState.STOPPING),
        ("SHUTOFF", "SHUTOFF_UNKNOWN", DomainState.STOPPED),
        ("SHUTOFF", "SHUTOFF_SHUTDOWN", DomainState.STOPPED),
        ("SHUTOFF", "SHUTOFF_DESTROYED", DomainState.STOPPED),
        ("SHUTOFF", "SHUTOFF_FAILED", DomainState.FAILED),
        ("SHUTOFF", "SHUTOFF_CRASHED", DomainState.FAILED),
        ("SHUTOFF", "SHUTOFF_DAEMON", DomainState.FAILED),
        ("CRASHED", "CRASHED_PANICKED", DomainState.FAILED),
        ("NOSTATE", "NOSTATE_UNKNOWN", DomainState.UNKNOWN),
    ],
)
def test_libvirt_states_map_to_domain_states(state: str, reason: str, expected: DomainState):
    found, message = domain_state(
        getattr(libvirt, f"VIR_DOMAIN_{state}"), getattr(libvirt, f"VIR_DOMAIN_{reason}")
    )
    assert found is expected
    assert bool(message) or expected is not DomainState.FAILED


def test_states_of_a_newer_libvirt_are_unknown():
    assert domain_state(99, 0) == (DomainState.UNKNOWN, "")


def test_full_disk_is_named_in_the_reason():
    found = disk_error_reason({"vdb": 99, "vda": libvirt.VIR_DOMAIN_DISK_ERROR_NO_SPACE})
    assert found == "vda: no space left on the host's disk, vdb: error"
