"""The doctor's checks of the guard and the watchdog."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from blixard.cli.doctor.facts import Daemon, GuardFacts, Level
from blixard.cli.doctor.guard import check_guard, check_guest_exit, gather
from blixard.config.loader import load
from blixard.daemon.host.facts import boot_id
from blixard.guard.files import GuardFiles, boottime
from blixard.guard.messages import Status
from blixard.model.ha import HaMode
from blixard.model.vm import Vm, VmSpec
from tests.cli.doctor.test_checks import GOOD

FEEDING = GuardFacts(
    status=Status(device="/dev/watchdog", timeout_seconds=15),
    device="/dev/watchdog",
    has_device=True,
)
WITH_HA = Daemon(endpoint="", vms=(Vm(spec=VmSpec(name="web1", ha=HaMode.RESTART)),))


@pytest.mark.parametrize(
    ("changes", "warning", "only_with_ha"),
    [
        ({}, "", False),
        ({"status": None}, "blixard-guard is not running", True),
        ({"status": Status(), "has_device": False}, "/dev/watchdog does not exist", True),
        ({"status": Status(error="the device is busy")}, "the device is busy", False),
        ({"status": Status(frozen=frozenset("a"))}, "armed guests (1) are frozen", False),
        ({"cannot_stop": True}, "cannot be turned off", False),
    ],
)
@pytest.mark.parametrize("has_ha", [False, True])
def test_warning(changes: dict, warning: str, only_with_ha: bool, has_ha: bool) -> None:
    facts = replace(GOOD, guard=replace(FEEDING, **changes))
    findings = check_guard(replace(facts, daemon=WITH_HA) if has_ha else facts)
    warnings = [finding for finding in findings if finding.level is not Level.OK]
    expected = bool(warning) and (has_ha or not only_with_ha)
    assert [warning in found.message and bool(found.remedy) for found in warnings] == [
        True
    ] * expected


@pytest.mark.parametrize(("age_seconds", "is_running"), [(0, True), (3600, False)])
def test_guard_runs_only_if_its_status_is_recent(
    tmp_path: Path, age_seconds: int, is_running: bool
) -> None:
    flags = {"node.run_dir": str(tmp_path), "ha.watchdog": str(tmp_path / "missing")}
    GuardFiles(tmp_path, boot_id()).write_status(Status(written_at=boottime() - age_seconds))
    facts = gather(load(None, {}, flags).settings)
    assert facts is not None
    assert (facts.status is not None, facts.has_device) == (is_running, False)


@pytest.mark.parametrize(
    ("changes", "warns"),
    [
        ({}, True),
        ({"has_huge_pages": True}, False),
        ({"timeout_seconds": 30}, False),
        ({"shared": frozenset()}, False),
    ],
)
def test_large_armed_guest_needs_a_longer_timeout(changes: dict, warns: bool) -> None:
    daemon = Daemon(endpoint="", vms=(Vm(uuid="a", spec=VmSpec(name="db", memory_mib=160 << 10)),))
    guard = replace(FEEDING, shared=frozenset("a"), timeout_seconds=15, has_huge_pages=False)
    findings = check_guest_exit(replace(GOOD, daemon=daemon, guard=replace(guard, **changes)))
    assert ["ha.watchdog_timeout_seconds to 30" in found.remedy for found in findings] == [
        True
    ] * warns
