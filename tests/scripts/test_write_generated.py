"""Tests that the generated files are current, and that the man pages render without warnings."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.cli.main import build
from blixard.config.keys import KEYS

ROOT = Path(__file__).parents[2]
PAGES = sorted((ROOT / "docs" / "man").iterdir())


def test_everything_generated_is_current() -> None:
    done = subprocess.run(
        [sys.executable, ROOT / "scripts" / "write-generated", "--check"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("script", ["write-generated", "compile-schema"])
def test_a_python_without_the_packages_says_what_to_do(script: str, tmp_path: Path) -> None:
    (tmp_path / "scripts").mkdir()
    for name in (script, "environment.py"):
        shutil.copy(ROOT / "scripts" / name, tmp_path / "scripts")
    # -S: as if nothing were installed.
    command = [sys.executable, "-S", tmp_path / "scripts" / script, "--check"]
    bare = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (bare.returncode, bare.stdout) == (1, "")
    assert bare.stderr.endswith("Run scripts/setup --dev first\n")
    python = tmp_path / ".venv" / "bin" / "python"
    python.parent.mkdir(parents=True)
    python.write_text('#!/bin/sh\necho "$@"\n')
    python.chmod(0o755)
    again = subprocess.run(command, capture_output=True, text=True, check=False)
    assert again.stdout == f"{tmp_path}/scripts/{script} --check\n"


def run(*command: str | Path) -> str:
    """Return the command's standard output. Any output on standard error fails the test."""
    environment = {"PATH": "/usr/bin:/bin", "LC_ALL": "C.UTF-8", "MANWIDTH": "400"}
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    assert done.stderr == ""
    return done.stdout


def page(name: str) -> str:
    return (ROOT / "docs" / "man" / name).read_text().replace("\\-", "-")


@pytest.mark.skipif(shutil.which("groff") is None, reason="needs groff")
@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_pages_have_no_warnings(path: Path) -> None:
    run("groff", "-man", "-ww", "-Tutf8", "-z", path)


@pytest.mark.skipif(shutil.which("mandoc") is None, reason="needs mandoc")
@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_pages_have_no_lint(path: Path) -> None:
    done = subprocess.run(
        ["mandoc", "-T", "lint", "-W", "warning", path], capture_output=True, text=True, check=False
    )
    # A date would change the page with each build.
    found = [line for line in done.stdout.splitlines() if "missing date" not in line]
    assert found == []


@pytest.mark.skipif(shutil.which("man") is None, reason="needs man")
@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_man_renders_the_pages(path: Path) -> None:
    shown = run("man", "--warnings", "-P", "cat", "-l", path)
    assert path.stem in shown
    assert "SEE ALSO" in shown


def test_pages_name_every_command_and_every_setting() -> None:
    text = page("blixard.1")
    root = build()
    waiting = [(f"blixard {group}", root.commands[group]) for group in ("vm", "image", "token")]
    for words, command in waiting:
        below = getattr(command, "commands", {})
        waiting += [(f"{words} {name}", one) for name, one in below.items()]
        assert below or f'.SS "{words}"' in text
    assert '.SS "blixard doctor"' in text
    settings = page("blixard.toml.5")
    for key in KEYS.values():
        assert f"\\fB{key.path[-1]} = " in settings
    assert "--check" in page("blixardd.8")
