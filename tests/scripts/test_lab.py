"""Tests the error messages of scripts/lab and its inventory script. Needs no lab."""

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
    ("words", "message"),
    [
        ([], "missing command"),
        (["grow"], "unknown command grow"),
        (["up", "--size", "3"], "unknown option --size"),
        (["up", "--hosts"], "--hosts requires a value"),
        (["up", "--hosts", "none"], "--hosts none: expected a number from 1 to 99"),
        (["up", "--rate", "100"], "--rate 100: expected a rate such as 100mbit"),
        (["up", "node1"], "up does not accept the argument node1"),
        (["--name", "../x", "up"], "--name ../x: expected lower-case letters"),
        (["up", "--nat", "node2,node3=cone"], "--nat node3=cone: expected a host such as node2"),
        (["status", "--nat", "node2"], "--nat applies only to up"),
        (["kill"], "kill requires a host"),
        (["install"], "install requires a package"),
        (["heal", "--one-way"], "--one-way applies only to cut"),
        (["status", "--hosts", "3"], "--hosts, --rate and --release apply only to up"),
        (
            ["up", "--release", "trixie,sarge"],
            "--release trixie,sarge: expected bookworm, trixie, or both",
        ),
    ],
)
def test_wrong_arguments_are_named(words: list[str], message: str) -> None:
    done = run("scripts/lab", *words)
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


def test_without_a_lab_the_error_says_how_to_create_one() -> None:
    for done in (run("scripts/lab", "status"), run("scripts/lab", "kill", "node1")):
        assert done.returncode == 1
        assert "there is no lab named there-is-none" in done.stderr
        assert "scripts/lab --name there-is-none up" in done.stderr
    nobody = run("inventories/lab", "--list")
    assert (nobody.returncode, nobody.stdout) == (0, '{"_meta": {"hostvars": {}}}\n')
    assert "there is no lab named there-is-none" in nobody.stderr
    assert run("scripts/lab", "down").stdout == "nothing to remove\n"
