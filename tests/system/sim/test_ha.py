"""Model checks high availability: no order of events lets a VM run on two hosts."""

from __future__ import annotations

import pytest

from tests.system.sim.ha.__main__ import main
from tests.system.sim.ha.search import HaSearch
from tests.system.sim.ha.world import Event, Storage
from tests.system.sim.planted import find_defect
from tests.system.sim.planted_ha import HA_DEFECTS, HaDefect


def test_invariants_hold_for_partitions_and_hung_daemons(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["--events", "0"]) == 0
    assert capsys.readouterr().out.count("deep, exhaustive: held") == 4


def test_invariants_hold_for_a_power_loss_or_a_hung_guard() -> None:
    found = HaSearch(1, (Event.POWER_LOSS, Event.GUARD_HANG)).run()
    assert found.exhaustive
    assert found.worlds > 5000


@pytest.mark.parametrize("storage", Storage, ids=lambda storage: storage.name.lower())
@pytest.mark.parametrize(
    "events",
    [0, pytest.param(1, marks=[pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)])],
)
def test_invariants_hold_in_a_handover(storage: Storage, events: int) -> None:
    assert HaSearch(events, storage=storage, has_lost_storage=True).run().exhaustive


@pytest.mark.slow
def test_vm_without_a_target_is_disarmed() -> None:
    assert HaSearch(1, (Event.TARGET_HEALTH, Event.TARGET_CAPACITY)).run().exhaustive


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("storage", [Storage.REPLICAS, Storage.SHARED], ids=["replicas", "shared"])
def test_invariants_hold_if_the_wait_after_a_shutdown_is_shortened(storage: Storage) -> None:
    assert (
        HaSearch(2, (Event.SHUTDOWN, Event.OUTAGE, Event.END_WAIT), storage=storage)
        .run()
        .exhaustive
    )


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("has_watchdog", [True, False], ids=["watchdog", "bmc"])
@pytest.mark.parametrize("storage", [Storage.SHARED, Storage.SAN], ids=["shared", "san"])
def test_invariants_hold_on_a_shared_pool(storage: Storage, has_watchdog: bool) -> None:
    assert HaSearch(1, has_watchdog=has_watchdog, storage=storage).run().exhaustive


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("has_watchdog", [True, False], ids=["watchdog", "bmc"])
def test_invariants_hold_for_any_event(has_watchdog: bool) -> None:
    assert HaSearch(1, has_watchdog=has_watchdog).run().exhaustive


@pytest.mark.parametrize(
    "defect",
    [
        pytest.param(defect, marks=[pytest.mark.long, pytest.mark.slow] if defect.events else [])
        for defect in HA_DEFECTS
    ],
    ids=lambda defect: defect.name,
)
def test_planted_bug_is_found(defect: HaDefect) -> None:
    violations = (
        "the guest runs on n1 and",
        "the VM fails over",
        "a process on n1 can still write",
    )
    assert find_defect(defect).detail.startswith(
        "no terminal state" if defect.breaks_liveness else violations
    )
