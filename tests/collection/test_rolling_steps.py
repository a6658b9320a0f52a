"""The decisions of the rolling role, with interruptions and changes between any two steps."""

from __future__ import annotations

from itertools import islice

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ansible_collections.blixard.core.plugins.module_utils import _rolling_steps
from ansible_collections.blixard.core.plugins.module_utils._rolling_driver import Driver
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Options
from tests.collection.conftest import ROOT
from tests.collection.rolling_model import DISRUPTIONS, Json, Site

STEP_FILES = ROOT / "ansible_collections/blixard/core/roles/rolling_migration/tasks/steps"
NAMES = ("n0", "n1", "n2", "n3")
HOOK = st.sampled_from(["", "tasks.yml"])
OPTIONS = st.builds(
    Options,
    at_once=st.integers(1, 2),
    upgrade=st.sampled_from(["running", "drained"]),
    canary=st.booleans(),
    before_tasks=HOOK,
    drained_tasks=HOOK,
    after_tasks=HOOK,
)
STEP_NUMBERS = st.integers(0, 120)
INTERRUPTIONS = st.lists(STEP_NUMBERS, max_size=3)
examples = settings(max_examples=40, deadline=None)


def finish(site: Site) -> dict[str, Json]:
    list(site.run())
    return site.report()


def interrupt(site: Site, interruptions: list[int]) -> None:
    for steps in interruptions:
        list(islice(site.run(), steps))


@examples
@given(OPTIONS, INTERRUPTIONS)
def test_interruptions_change_neither_the_end_nor_the_report(
    options: Options, interruptions: list[int]
) -> None:
    site = Site(len(NAMES), options)
    interrupt(site, interruptions)
    report = finish(site)
    for name, machine in site.machines.items():
        assert (machine.running, machine.boots, machine.node.state) == ("2", 1, "active")
        assert not machine.has_baseline
        entry = report[name]
        assert (entry["result"], entry["rebooted"], entry["open"]) == ("done", True, [])
        assert entry["package_versions"] == [{"name": "microcode", "old": "1", "new": "2"}]
        assert entry["why"] == ["new microcode"]
    assert site.places == {name: name for name in NAMES}
    reported = sum(len(entry["migrations"]) for entry in report.values())
    assert reported == sum(len(operation["steps"]) for operation in site.operations)
    assert not list(site.run())


@examples
@given(OPTIONS, STEP_NUMBERS, st.sampled_from(NAMES), INTERRUPTIONS)
def test_an_operators_cordon_stands(
    options: Options, moment: int, cordoned: str, interruptions: list[int]
) -> None:
    site = Site(len(NAMES), options)
    run = site.run()
    list(islice(run, moment))
    site.set_node(cordoned, "cordoned", "bad DIMM")
    next(run, None)  # a step may have been chosen before the cordon
    for name, step in islice(run, interruptions[0] if interruptions else None):
        assert (name, step.name) != (cordoned, "activate")
    interrupt(site, interruptions[1:])
    report = finish(site)
    assert {name: each.node.reason for name, each in site.machines.items() if each.node.reason} == {
        cordoned: "bad DIMM"
    }
    assert {machine.running for machine in site.machines.values()} == {"2"}
    notes = report[cordoned]["notes"]
    assert report[cordoned]["open"] == ["an operator's cordon stands (bad DIMM)", *notes]
    assert notes or site.places[cordoned] == cordoned


@examples
@given(OPTIONS, STEP_NUMBERS, st.sampled_from(NAMES))
def test_a_damaged_host_stops_every_run_until_it_is_repaired(
    options: Options, moment: int, damaged: str
) -> None:
    site = Site(len(NAMES), options)
    interrupt(site, [moment])
    if site.machines[damaged].running == "2" and not site.machines[damaged].has_baseline:
        return  # the night has ended for this host
    site.machines[damaged].is_damaged = True
    assert finish(site)[damaged]["result"] == "failed"
    assert site.machines[damaged].node.has_own_cordon
    untouched = {name for name, machine in site.machines.items() if not machine.has_baseline}
    assert not untouched & {name for name, step in site.run() if step.name in DISRUPTIONS}
    site.machines[damaged].is_damaged = False
    assert {entry["result"] for entry in finish(site).values()} == {"done"}


@examples
@given(st.integers(0, 50), st.integers(0, 50))
def test_a_requested_reboot_is_repeated_only_after_a_complete_run(first: int, second: int) -> None:
    site = Site(3, Options(reboot_reason="firmware"))
    for boots, steps in enumerate((first, second), 1):
        interrupt(site, [steps])
        finish(site)
        assert [machine.boots for machine in site.machines.values()] == [boots] * 3


def test_a_late_fault_stops_the_next_disruption() -> None:
    site = Site(3, Options())
    for name, step in site.run():
        site.machines["n1"].is_damaged |= (name, step.name) == ("n2", "drain")
    report = site.report()
    assert [entry["result"] for entry in report.values()] == ["not reached", "failed", "stopped"]
    assert [machine.boots for machine in site.machines.values()] == [0, 1, 0]
    assert "-e blixard_accept=link/br1" in report["n1"]["message"]


def test_a_node_that_is_activated_during_its_turn_is_not_rebooted() -> None:
    site = Site(3, Options())
    for name, step in site.run():
        if step.name == "check_guests":
            site.set_node(name, "active")
    assert "activated during its turn" in site.report()["n1"]["message"]
    assert not any(machine.boots for machine in site.machines.values())


@pytest.mark.parametrize(
    ("step", "result", "state", "text"),
    [
        (
            "upgrade_packages",
            {"rc": 1, "stderr": "not fully installed: a"},
            "cordoned",
            "installed",
        ),
        ("upgrade_packages", {"rc": 1, "stderr": "no lock"}, "active", "no lock"),
        ("check_bootable", {"rc": 1, "stderr": "no initramfs"}, "active", "no initramfs"),
        ("drain", {"failed": True, "msg": "too slow"}, "active", "too slow"),
        ("check_guests", {"guests": ["legacy"]}, "drained", "still running on it: legacy"),
        ("verify_reboot", {"reasons": {"kernel/6.2": "old"}}, "drained", "accept=kernel/6.2"),
        ("verify_reboot", {"reasons": {"microcode": "old"}}, "drained", "accept=microcode"),
        ("run_canary", {"failed": True, "msg": "no ping"}, "drained", "no ping"),
    ],
)
def test_a_failed_step_stops_the_run(step: str, result: Json, state: str, text: str) -> None:
    site = Site(3, Options(canary=True))
    site.results[step] = result
    report = finish(site)
    assert [entry["result"] for entry in report.values()] == [
        "not reached",
        "failed",
        "not reached",
    ]
    assert site.machines["n1"].node.state == state
    assert text in report["n1"]["message"]


def test_a_canary_that_passes_with_other_nodes_blames_the_first_peer() -> None:
    site = Site(3, Options(canary=True))
    for _name, step in site.run():
        failure = {"failed": True, "msg": "no ping", "suspects": ["n2"]}
        site.results["run_canary"] = failure if step.stage == "canary" else {}
    assert [entry["result"] for entry in site.report().values()] == [
        "not reached",
        "done",
        "failed",
    ]
    assert [each.node.state for each in site.machines.values()] == ["active", "active", "cordoned"]


def test_the_report_keeps_the_history_of_the_night() -> None:
    site = Site(3, Options(accept=["watchdog"]))
    site.results["upgrade_packages"] = {"rc": 1, "stderr": "not fully installed: a"}
    assert finish(site)["n1"]["earlier_failures"] == []
    site.results, site.options = {}, Options()
    next(step for _name, step in site.run() if step.name == "wait_for_host")
    site.machines["n1"].running = "1"  # needs a second reboot
    for _ in range(2):
        entry = finish(site)["n1"]
        assert (entry["result"], entry["resumed"]) == ("done", True)
        assert entry["accepted"] == ["watchdog"]
        assert [each["message"] for each in entry["earlier_failures"]] == ["not fully installed: a"]
        assert (len(entry["interruptions"]), len(entry["reboots"])) == (1, 2)


def test_a_finished_night_is_not_reported_again() -> None:
    site = Site(3, Options(report_hours=0))
    finish(site)
    assert {entry["result"] for entry in finish(site).values()} == {"nothing to do"}


def test_each_step_is_performed_by_a_task_file_or_by_the_driver() -> None:
    assert {file.stem for file in STEP_FILES.iterdir()} == _rolling_steps.TASK_FILE_STEPS
    steps = {name for stage in _rolling_steps.STAGES for name in (stage.step, *stage.checks)}
    assert {name for name in steps if not hasattr(Driver, name)} == _rolling_steps.TASK_FILE_STEPS
