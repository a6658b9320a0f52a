"""What scripts/lab and its inventory say to wrong arguments; no lab is needed."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def run(script: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [ROOT / script, *words],
        env={**os.environ, "BLIXARD_LAB": "there-is-none"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ([], "which command?"),
        (["grow"], "unknown command grow"),
        (["up", "--size", "3"], "unknown option --size"),
        (["up", "--hosts"], "--hosts wants a value"),
        (["up", "--hosts", "none"], "--hosts none: a number from 1 to 99"),
        (["up", "--rate", "100"], "--rate 100: something like 100mbit"),
        (["up", "node1"], "up takes no node1"),
        (["--name", "../x", "up"], "--name ../x: letters"),
        (["kill"], "kill wants a host"),
        (["heal", "--one-way"], "--one-way is for cut"),
        (["status", "--hosts", "3"], "--hosts, --rate and --release are for up"),
        (["up", "--release", "trixie,sarge"], "--release trixie,sarge: bookworm, trixie, or both"),
    ],
)
def test_wrong_arguments_are_named(words: list[str], said: str) -> None:
    done = run("scripts/lab", *words)
    assert (done.returncode, done.stdout) == (2, "")
    assert said in done.stderr


def test_without_a_lab_they_say_how_to_get_one() -> None:
    for done in (run("scripts/lab", "status"), run("scripts/lab", "kill", "node1")):
        assert done.returncode == 1
        assert "there is no lab here by the name there-is-none" in done.stderr
        assert "scripts/lab --name there-is-none up" in done.stderr
    nobody = run("inventories/lab", "--list")
    assert (nobody.returncode, nobody.stdout) == (0, '{"_meta": {"hostvars": {}}}\n')
    assert "there is no lab by the name there-is-none" in nobody.stderr
    assert run("scripts/lab", "down").stdout == "nothing to remove\n"
