"""Properties of all modules, on tasks that are generated from the argument specs."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

import pytest

from ansible_collections.blixard.core.plugins.module_utils._vm_fields import SPEC_FIELDS
from tests.collection.modules.conftest import SPECS
from tests.collection.properties import exceptions, subjects
from tests.collection.properties.cluster import outcome
from tests.collection.properties.exceptions import is_listed, matches
from tests.collection.properties.history import (
    History,
    Step,
    comparable,
    record_history,
    varied_options,
)
from tests.collection.properties.rebuild import rebuild_faults
from tests.collection.properties.values import candidates

pytestmark = pytest.mark.timeout(1800)
RUNS = [
    pytest.param(0, marks=pytest.mark.slow),
    *(pytest.param(number, marks=pytest.mark.long) for number in range(1, 6)),
]
RESOURCE_MODULES = {resource.module for resource in (*subjects.resources(0), subjects.bmc(0))}
_UNIT = r"(_mib|_seconds|_percent|_per_mille)?"


@pytest.fixture(scope="module", params=RUNS, ids="run{}".format)
def history(request: pytest.FixtureRequest, port: int) -> History:
    seed = int(request.config.getoption("--seed") or 1) * len(RUNS) + request.param
    if request.param == 0:
        return record_history(seed, subjects.resources(port), share=0.25)
    return record_history(seed, [*subjects.resources(port), subjects.bmc(port)])


def assert_none(faults: Iterable[str]) -> None:
    if report := "\n".join(faults):
        pytest.fail(report, pytrace=False)


def is_named(step: Step, key: str) -> bool:
    """Return whether a key of the snapshot belongs to what a task names."""
    module, _, path = step.subject.partition(".")
    name = exceptions.FIELDS.get(step.subject, path.removeprefix("remove_"))
    name = SPEC_FIELDS.get(name, name) if module == "vm" else name
    if module == "quota" and (limit := re.fullmatch("(default_|max_)(.+)", name)):
        name = limit[1] + SPEC_FIELDS.get(limit[2], limit[2])  # a limit for each VM
    is_option = re.fullmatch(rf"{name}{_UNIT}(\..*)?", key.partition(":")[2])
    return key.startswith(step.effects) and bool(is_option or not path)


def is_announced_reset(step: Step, key: str) -> bool:
    """Return whether a warning names the option of a key, and the task may reset that option."""
    module, warnings = step.subject.partition(".")[0], str(step.applied.result.get("warnings"))
    return is_listed(exceptions.REPLACING, step.subject) and any(
        is_named(replace(step, subject=f"{module}.{path}"), key)
        for path in varied_options(module)
        if path in warnings
    )


def is_expected(step: Step, key: str) -> bool:
    if is_named(step, key) or is_announced_reset(step, key):
        return True
    module, _, path = step.subject.partition(".")
    if is_listed(exceptions.SET_TOGETHER, step.subject):
        is_sibling = is_named(replace(step, subject=f"{module}.{path.partition('.')[0]}"), key)
        return is_sibling and None in (step.before.get(key), step.applied.changes[key])
    return any(
        matches(options, step.subject) and matches(keys, key)
        for options, keys in exceptions.SIDE_EFFECTS.values()
    )


def test_every_module_runs_or_has_a_reason() -> None:
    actions = {action.module for action in (*subjects.ACTIONS, *subjects.LAST_ACTIONS)}
    modules = {name.lower() for name in SPECS if not name.endswith("_INFO")}
    listed = " ".join(exceptions.MODULES_NOT_RUN.values()).split()
    assert modules - RESOURCE_MODULES - actions == set(listed)


def test_every_option_of_a_resource_has_values_or_a_reason() -> None:
    assert_none(
        f"add {module}.{path} to SAMPLES or to NOT_VARIED"
        for module in RESOURCE_MODULES
        for path in varied_options(module)
        if not candidates(module, path)
    )


def test_most_options_cause_a_change(history: History) -> None:
    """The other properties would also hold if the cluster refused every task."""
    tried = {step.subject for step in history.steps}
    changed = {step.subject for step in history.steps if step.applied.outcome == "changed"}
    assert len(changed) > 0.6 * len(tried), tried - changed


def test_a_task_changes_only_what_it_names(history: History) -> None:
    assert_none(
        f"{step}: {key} went from {step.before.get(key)} to {value}"
        for step in history.steps
        for key, value in step.applied.changes.items()
        if not is_expected(step, key)
    )


def test_a_task_reports_whether_it_has_changed_the_state(history: History) -> None:
    assert_none(
        f"{step}: {step.applied.outcome}, with the changes {step.applied.changes}"
        for step in history.steps
        if step.effects and bool(step.applied.result.get("changed")) != bool(step.applied.changes)
    )


def test_the_module_and_the_cli_reach_the_same_state(history: History) -> None:
    def fault(step: Step) -> str:
        if step.command is None:
            is_exempt = is_listed(exceptions.NO_COMMAND | exceptions.OTHER_COMMAND, step.subject)
            return "no command" if step.applied.changes and not is_exempt else ""
        by_task, by_command = (
            comparable({k: v for k, v in run.changes.items() if not is_announced_reset(step, k)})
            for run in (step.applied, step.command)
        )
        output = step.command.result["msg"]
        return "" if by_task == by_command else f"{by_task}, but {by_command} by {output}"

    assert_none(f"{step}: {fault(step)}" for step in history.steps if fault(step))


def test_check_mode_changes_nothing_and_predicts_the_real_run(history: History) -> None:
    def fault(step: Step) -> str:
        checked, applied = step.checked, step.applied
        if checked.changes:
            return f"check mode has changed {checked.changes}"
        # An earlier task of a playbook may remove the obstacle, so check mode only warns.
        if "Check mode assumes" in str(checked.result.get("warnings")):
            return "" if applied.outcome == "failed" else f"warned {checked.result['warnings']}"
        if checked.outcome != applied.outcome:
            return f"predicted {checked.outcome} ({checked.result['msg']})"
        if is_listed(exceptions.OTHER_DIFF, step.subject):
            return ""
        predicted, actual = checked.result.get("diff"), applied.result.get("diff")
        is_comparable = "." in step.subject and applied.outcome == "changed"
        return (
            f"predicted {predicted}, not {actual}" if is_comparable and predicted != actual else ""
        )

    assert_none(f"{step}: {fault(step)}" for step in history.steps if fault(step))


def test_a_second_run_changes_nothing(history: History) -> None:
    assert_none(
        f"{step}: {run.result['msg']} {run.changes}"
        for step in history.steps
        if (run := step.repeated) and not is_listed(exceptions.NOT_IDEMPOTENT, step.subject)
        if run.outcome != "ok" or run.changes
    )


def test_a_value_from_an_info_module_is_valid_input_and_changes_nothing(history: History) -> None:
    assert history.info_inputs
    assert_none(
        f"{label}: {result['msg']}"
        for label, result in history.info_inputs.items()
        if outcome(result) != "ok"
    )


def test_the_export_rebuilds_the_cluster(history: History) -> None:
    assert_none(rebuild_faults(history.export))
