"""The stages name existing tests, and CI or the release gate tests each row of the failure model.

The tests read the source, because collecting all the named files would take too long.
"""

from __future__ import annotations

import re
import tomllib
from collections import defaultdict
from pathlib import Path

from tests.release_gate.plan import BY_HAND, load_plan

ROOT = Path(__file__).parents[2]
PLAN = load_plan()
SELECTORS = {selector for stage in PLAN.stages.values() for selector in stage.selectors}
BENCHMARK = re.compile(r"mark\.benchmark")
ROW_TESTS = tomllib.loads(Path(__file__).with_name("failure-model.toml").read_text())


def markers(test: str) -> set[str]:
    """Return the markers of a test function and of its file. Fail if the test does not exist."""
    file, _, name = test.partition("[")[0].partition("::")
    source = (ROOT / file).read_text()
    before, found, _ = source.partition(f"def {name}(" if name else "def test_")
    assert found, f"{test} does not exist"
    decorators = before.rpartition("\n\n\n")[2]
    of_file = "".join(re.findall(r"(?ms)^pytestmark\b.*?\n\n", source))
    return set(re.findall(r"mark\.(\w+)", of_file + decorators))


def is_in_ci(test: str) -> bool:
    if fault := re.search(r"::test_fault\[(.+)\]", test):
        directory = ROOT / "tests/system/faults"
        definition = f"def {fault[1].replace('-', '_')}("
        is_costly = f'"{fault[1]}"' in (directory / "test_faults.py").read_text()
        return not is_costly and any(definition in f.read_text() for f in directory.glob("*.py"))
    return markers(test).isdisjoint({"long", "benchmark", "skip"})


def is_in_release_gate(test: str) -> bool:
    if "sampled" in markers(test):
        return test in SELECTORS
    return PLAN.home_of(test) in PLAN.stages


def table_rows() -> dict[str, list[str]]:
    """Return each section's rows as plain text. An empty first cell repeats the cell above."""
    page = (ROOT / "docs/concepts/failure-model.md").read_text()
    page = re.sub(r"\]\(.*?\)|[\[`]", "", re.sub(r"(?m)^\|.*\n\|---.*\n", "", page))
    rows, section, first = defaultdict[str, list[str]](list), "", ""
    for line in page.splitlines():
        if line.startswith("#"):
            section = line.lstrip("# ")
        elif line.startswith("|"):
            _, cell, second, *_ = map(str.strip, line.split("|"))
            first = cell or first
            rows[section].append(f"{first} | {second}")
    return rows


def test_stages_name_existing_tests_and_steps() -> None:
    named = [test for test in SELECTORS if not (ROOT / test).is_dir()]
    assert [test for test in named if "benchmark" in markers(test)] == []
    assert len(SELECTORS) == sum(len(stage.selectors) for stage in PLAN.stages.values())
    assert {step for stage in PLAN.stages.values() for step in stage.needs} == set(PLAN.install)


def test_each_test_that_ci_omits_has_a_stage_or_a_reason() -> None:
    assert PLAN.home_of("tests/new_package/test_new.py::test_long") in PLAN.stages
    assert all((ROOT / "tests" / test.partition("::")[0]).exists() for test in PLAN.by_hand)
    # No stage passes the option --benchmarks.
    files = (file for file in ROOT.glob("tests/**/test_*.py") if BENCHMARK.search(file.read_text()))
    assert {PLAN.home_of(str(file.relative_to(ROOT))) for file in files} == {BY_HAND}


def test_no_stage_takes_only_a_part_of_an_ordered_file() -> None:
    assert all((ROOT / "tests" / file).is_file() for file in PLAN.ordered)
    assert [test for test in SELECTORS if PLAN.unit_of(test) != test] == []


def test_each_stage_is_documented() -> None:
    page = (ROOT / "docs/development/releases.md").read_text()
    table = page.partition("| stage |")[2].partition("\n\n")[0]
    assert re.findall(r"(?m)^\| `([\w-]+)` \|", table) == list(PLAN.stages)


def test_each_row_of_the_failure_model_has_one_test() -> None:
    sections = table_rows()
    assert sections.keys() == ROW_TESTS.keys()
    for section, rows in sections.items():
        matches = [[row for row in rows if key in row] for key in ROW_TESTS[section]]
        assert matches == [[row] for row in rows], "update failure-model.toml"


def test_ci_or_the_release_gate_runs_the_test_of_each_row() -> None:
    tests = {f"tests/{test}" for section in ROW_TESTS.values() for test in section.values()}
    assert [test for test in tests if not (is_in_release_gate(test) or is_in_ci(test))] == []
