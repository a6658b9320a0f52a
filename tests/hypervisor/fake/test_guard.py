"""The guard of the fake backend."""

from __future__ import annotations

from pathlib import Path

from blixard.guard.messages import Instructions
from blixard.hypervisor.fake.guard import SimulatedGuard


def test_a_lost_guest_that_is_off_is_no_split_brain(tmp_path: Path) -> None:
    guard = SimulatedGuard(tmp_path, "boot", lambda: 0.0, is_active=lambda uuid: uuid == "on")
    guard.write_instructions(Instructions(lost=frozenset({"on", "off"})))
    assert guard.read_status().found_running == {"on"}
