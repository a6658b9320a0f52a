"""The release gate repeats only what is due, and reports a pass only if every test has passed."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.release_gate import __main__ as command
from tests.release_gate.commits import current_commit
from tests.release_gate.plan import Plan, Stage, Step
from tests.support.runner.selection import sample

ROOT = Path(__file__).parents[2]
CONFTEST = """
def pytest_addoption(parser):
    parser.addoption("--long", action="store_true")
    parser.addoption("--seed", type=int)
"""
PRELUDE = """
import os, pytest
@pytest.fixture(autouse=True)
def trace(request):
    with open("trace", "a") as file:
        print(request.node.name, file=file)
def test_good(): pass
"""
REPAIRABLE = "def test_bad(): assert os.path.exists('repaired')"
INTERRUPTS = """
import signal, time
def test_slow():
    if not os.path.exists("repaired"):
        os.kill(os.getppid(), signal.SIGINT)  # the gate then interrupts this process
        time.sleep(60)
"""


def git(*arguments: str) -> None:
    identity = ["-c", "user.name=t", "-c", "user.email=t@example.com"]
    subprocess.run(["git", *identity, *arguments], check=True, capture_output=True)


def write(file: str, text: str) -> None:
    Path(file).parent.mkdir(parents=True, exist_ok=True)
    Path(file).write_text(text)


def commit(file: str) -> str:
    """Commit a new file and all other changes, and return the commit."""
    write(file, "a change")
    git("add", ".")
    git("commit", "-m", file)
    return current_commit()


class Checkout:
    """A directory with a file of tests for each stage."""

    def __init__(self) -> None:
        self.plan = Plan(1, {"build": Step("echo build >>trace", per_commit=True)}, {})

    def add(self, name: str, source: str, *tests: str, **fields: object) -> None:
        write(f"tests/test_{name}.py", PRELUDE + source)
        self.plan.stages[name] = Stage(1, {f"test_{name}.py": list(tests)}, **fields)

    def run(self, *arguments: str) -> tuple[int, list[str]]:
        """Return the exit status, and the steps and tests that have run."""
        Path("trace").write_text("")
        return command.main(arguments, self.plan), Path("trace").read_text().split()


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Checkout:
    created = Checkout()
    (tmp_path / "checkout").mkdir()
    monkeypatch.chdir(tmp_path / "checkout")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.delenv("BLIXARD_GATE_CHECKOUT", raising=False)
    write(".gitignore", "trace\nrepaired\n.*cache\n__pycache__\n")
    git("init")
    git("commit", "--allow-empty", "-m", "first")
    Path("pytest.ini").touch()
    Path("conftest.py").write_text(CONFTEST)
    return created


def status(checkout: Checkout, capsys: pytest.CaptureFixture[str]) -> list[str]:
    """Return the lines of --status below the heading, without dates and durations."""
    capsys.readouterr()
    assert checkout.run("--status")[1] == []
    output = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d", "DATE", capsys.readouterr().out)
    output = re.sub(r" \d+\.\d +\d+ ", " ", output)
    return [" ".join(line.split()) for line in output.splitlines()[1:] if line]


@pytest.mark.slow
def test_only_failed_tests_are_repeated_after_a_fix(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.add("a", REPAIRABLE, needs=("build",), lane=1)
    first = current_commit()
    assert checkout.run() == (1, ["build", "test_good", "test_bad"])
    assert status(checkout, capsys)[0] == f"a FAILED DATE unchanged {first}"
    Path("repaired").touch()
    fix = commit("blixard/fix.py")
    assert checkout.run("--failed") == (0, ["build", "test_bad"])
    assert status(checkout, capsys)[:2] == [
        f"a passed DATE changed {first} {fix}",
        f"failed at {first}, then passed at {fix}: tests/test_a.py::test_bad",
    ]
    assert checkout.run("--status") == (1, [])
    assert checkout.run() == (0, ["test_good"])
    assert "FAILED" not in capsys.readouterr().out


def test_result_outlasts_a_change_of_the_product(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.plan.stages["a"] = Stage(1, script="echo a >>trace")
    tested = current_commit()
    assert checkout.run() == (0, ["a"])
    commit("docs/limits.md")
    assert checkout.run() == (0, [])
    commit("blixard/fix.py")
    assert status(checkout, capsys) == [
        f"a passed DATE changed {tested}",
        "1 of 1 stages have passed, 0 of them on the current product",
    ]
    assert checkout.run("--status") == (1, [])
    assert checkout.run("--failed") == (0, [])
    assert checkout.run() == (0, ["a"])


def test_new_seed_starts_a_new_record(checkout: Checkout) -> None:
    checkout.plan.stages["a"] = Stage(1, script="echo a >>trace")
    checkout.run()
    checkout.plan = Plan(2, {}, checkout.plan.stages)
    assert checkout.run("--failed") == (0, ["a"])


@pytest.mark.slow
@pytest.mark.parametrize("is_same_commit", [True, False])
def test_interrupted_stage_resumes_only_at_the_same_commit(
    checkout: Checkout, capsys: pytest.CaptureFixture[str], is_same_commit: bool
) -> None:
    checkout.add("a", INTERRUPTS)
    assert checkout.run() == (1, ["test_good", "test_slow"])
    assert status(checkout, capsys)[:2] == [
        "a - - - - 1 -",
        f"unfinished at {current_commit()} since DATE, passed tests: 1",
    ]
    Path("repaired").touch()
    if not is_same_commit:
        commit("tests/helper.py")
    assert checkout.run() == (0, ["test_slow"] if is_same_commit else ["test_good", "test_slow"])


@pytest.mark.slow
def test_interrupted_repetition_keeps_the_last_result_and_is_due(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.add("a", INTERRUPTS)
    Path("repaired").touch()
    checkout.run()
    tested = current_commit()
    Path("repaired").unlink()
    commit("tests/helper.py")
    assert checkout.run("--again") == (1, ["test_good", "test_slow"])
    assert status(checkout, capsys)[0] == f"a passed DATE unchanged {tested}"


@pytest.mark.slow
def test_only_an_ordered_file_is_repeated_whole(checkout: Checkout) -> None:
    checkout.add("a", REPAIRABLE)
    checkout.add("b", "")
    checkout.plan.stages["a"].tests.update(checkout.plan.stages.pop("b").tests)
    checkout.plan.ordered.append("test_a.py")
    checkout.add("omitted", "")
    checkout.run("a")
    Path("repaired").touch()
    assert checkout.run("a") == (0, ["test_good", "test_bad"])
    assert checkout.run("--status") == (1, [])


@pytest.mark.slow
def test_file_with_a_test_that_has_never_passed_runs_first(checkout: Checkout) -> None:
    checkout.add("a", "def test_proven(): pass")
    checkout.add("b", REPAIRABLE)
    checkout.plan.stages["a"].tests.update(checkout.plan.stages.pop("b").tests)
    checkout.run()
    Path("repaired").touch()
    commit("blixard/fix.py")
    assert checkout.run() == (0, ["test_good", "test_bad", "test_good", "test_proven"])


@pytest.mark.slow
def test_failure_stays_visible_after_a_pass_at_the_same_commit(
    checkout: Checkout, capsys: pytest.CaptureFixture[str]
) -> None:
    checkout.add("a", REPAIRABLE)
    checkout.run()
    Path("repaired").touch()
    assert checkout.run() == (0, ["test_bad"])
    tested = current_commit()
    assert status(checkout, capsys)[:2] == [
        f"a passed DATE unchanged {tested}",
        f"failed at {tested}, then passed at {tested}: tests/test_a.py::test_bad",
    ]


@pytest.mark.slow
def test_crash_of_a_repetition_replaces_the_pass(checkout: Checkout) -> None:
    checkout.add("a", "")
    checkout.run()
    checkout.add("a", "os._exit(0)")
    assert checkout.run("--again") == (1, [])


@pytest.mark.slow
def test_directory_takes_the_long_tests_without_another_home(checkout: Checkout) -> None:
    names = ("named", "listed", "other")
    source = "".join(f"@pytest.mark.long\ndef test_{name}(): pass\n" for name in names)
    checkout.add("a", source, "test_named")
    checkout.plan.by_hand["test_a.py::test_listed"] = "a reason"
    checkout.plan.stages["rest"] = Stage(1, {".": []})
    assert checkout.run("rest") == (0, ["test_other"])


def test_sitting_runs_cheap_stages_first_and_starts_only_what_fits(checkout: Checkout) -> None:
    for minutes in (200, 20, 2):
        checkout.plan.stages[f"s{minutes}"] = Stage(minutes, script=f"echo {minutes} >>trace")
    assert checkout.run("--minutes", "150") == (1, ["2", "20"])
    assert checkout.run() == (0, ["200"])


@pytest.mark.usefixtures("checkout")
def test_private_worktree_has_the_last_commit_and_admits_one_run() -> None:
    Path("scripts").mkdir()
    script = shutil.copy(ROOT / "scripts/in-gate-worktree", Path.cwd() / "scripts")
    for version in ("first", "second"):
        write("code", version)
        git("add", ".")
        git("commit", "-m", version)
        write("code", "an edit")
        assert subprocess.check_output([script, "cat", "code"], text=True) == version
    variable = subprocess.check_output([script, "printenv", "BLIXARD_GATE_CHECKOUT"], text=True)
    assert Path(variable.strip()) == Path.cwd()
    nested = subprocess.run([script, script, "true"], capture_output=True, text=True, check=False)
    assert nested.returncode == 1 and "already running" in nested.stderr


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
    checkout.plan.stages["a"].tests.update(checkout.plan.stages.pop("b").tests)
    assert checkout.run("a")[0] == 1


@pytest.mark.slow
def test_named_case_runs_besides_the_sample(checkout: Checkout) -> None:
    source = "@pytest.mark.sampled(2)\n@pytest.mark.parametrize('n', range(9))\ndef test_m(n): ..."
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
