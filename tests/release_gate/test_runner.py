"""The release gate repeats only what is due, and reports a pass only if every test has passed."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.release_gate import __main__ as command
from tests.release_gate.plan import Plan, Stage, Step
from tests.scripts.test_long_run import CONFTEST
from tests.support.runner.selection import sample

PRELUDE = """
import os, pytest
@pytest.fixture(autouse=True)
def trace(request):
    with open("trace", "a") as file:
        print(request.node.name, file=file)
def test_good(): pass
"""
REPAIRABLE = "def test_bad(): assert os.path.exists('repaired')"


class Checkout:
    """A directory with a file of tests for each stage."""

    def __init__(self) -> None:
        self.commit = "first"
        self.plan = Plan(1, {"build": Step("echo build >>trace", per_commit=True)}, {})

    def add(self, name: str, source: str, *tests: str, **fields: object) -> None:
        Path(f"tests/test_{name}.py").write_text(PRELUDE + source)
        self.plan.stages[name] = Stage({f"test_{name}.py": list(tests)}, 1, **fields)

    def run(self, *arguments: str) -> tuple[int, list[str]]:
        """Return the exit status, and the steps and tests that have run."""
        Path("trace").write_text("")
        return command.main(arguments, self.plan), Path("trace").read_text().split()


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    created = Checkout()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setattr(command, "current_commit", lambda: created.commit)
    Path("tests").mkdir()
    Path("pytest.ini").touch()
    Path("conftest.py").write_text(CONFTEST)
    return created


@pytest.mark.slow
def test_only_failed_tests_are_repeated_after_a_fix(checkout: Checkout) -> None:
    checkout.add("a", REPAIRABLE, needs=("build",), lane=1)
    assert checkout.run() == (1, ["build", "test_good", "test_bad"])
    Path("repaired").touch()
    checkout.commit = "second"
    assert checkout.run("--failed") == (0, ["build", "test_bad"])
    assert checkout.run("--status") == (1, [])
    assert checkout.run() == (0, ["test_good"])
    assert checkout.run() == (0, [])
    checkout.add("a", REPAIRABLE, "test_new")
    assert checkout.run("--status") == (1, [])


@pytest.mark.slow
def test_stage_with_only_stored_passes_is_not_announced_as_failed(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.add("a", "")
    checkout.run()
    checkout.add("a", "", "test_good")
    assert checkout.run() == (0, [])
    assert "FAILED" not in capsys.readouterr().out


@pytest.mark.slow
def test_ordered_stage_is_repeated_whole(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.add("a", REPAIRABLE, is_ordered=True)
    checkout.add("omitted", "")
    checkout.run("a")
    Path("repaired").touch()
    assert checkout.run("a", "--failed") == (0, ["test_good", "test_bad"])
    assert "flaky: tests/test_a.py::test_bad" in capsys.readouterr().out
    assert checkout.run("--status") == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize(
    "source",
    [
        "def test_skip(): pytest.skip()",
        "pytest.importorskip('not_installed')",
        "import not_installed",
        "def test_exit(): os._exit(0)",
        "def test_teardown(request): request.addfinalizer(lambda: 1 / 0)",
    ],
)
def test_incomplete_stage_does_not_pass(checkout: Checkout, source: str) -> None:
    checkout.add("a", "")
    checkout.add("b", source)
    checkout.plan.stages["a"].tests["test_b.py"] = []
    assert checkout.run("a")[0] == 1


@pytest.mark.slow
def test_named_case_runs_besides_the_sample(checkout: Checkout) -> None:
    source = "@pytest.mark.rotating(2)\n@pytest.mark.parametrize('n', range(9))\ndef test_m(n): ..."
    checkout.add("a", source, "test_m", "test_m[4]")
    status, ran = checkout.run()
    assert (status, len(ran), ran.count("test_m[4]")) == (0, 3, 1)


def test_stage_does_not_run_after_a_failed_installation(checkout: Checkout) -> None:
    checkout.plan.install["build"] = Step("false\ntrue")
    checkout.add("a", "", needs=("build",))
    assert checkout.run() == (1, [])


def test_consecutive_seeds_cover_a_matrix() -> None:
    samples = [sample("abcdefghij", 3, seed) for seed in range(7, 11)]
    assert [len(names) for names in samples] == [3] * 4
    assert set().union(*samples) == set("abcdefghij")
