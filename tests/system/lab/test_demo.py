"""The demo on three hosts: one cluster, whose leader dies while the playbook runs, and a guest that
moves between the other two.
"""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]


def demo(*words: str) -> str:
    done = subprocess.run(
        [ROOT / "scripts" / "demo", *words],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def moves(lab: Lab, host: str) -> list[tuple[str, str]]:
    """Where VMs went, as a host knows it, and whether they arrived."""
    found = json.loads(lab.run_on(host, "blixard operation list -o json"))
    return [(one["target"], one["state"]) for one in found]


def test_a_playbook_outlives_the_leader_and_a_guest_moves() -> None:
    if (ROOT / ".demo").exists():
        pytest.skip("there is a demo in this checkout, and this one would end it")
    lab = Lab("demo")
    try:
        said = demo("--hosts", "3")
        assert "powered off the leader, node1" in said
        assert "changed=2 failed=0" in said
        parts = [line.split()[2:4] for line in lab.status().values()]
        assert sorted(parts) == [["off", "-"], ["running", "follower"], ["running", "leader"]]
        counted = re.search(r"on the console: (\d+) numbers, none missing, the longest pause", said)
        assert counted, said
        assert int(counted[1]) >= 40
        moved = re.search(r"web1 is on (node\d) now", said)
        assert moved, said
        assert moves(lab, moved[1]) == [(moved[1], "completed")]
        again = demo("--hosts", "3")
        assert "changed=0 failed=0" in again
        assert "powered off the leader" not in again
        assert moves(lab, moved[1]) == [(moved[1], "completed")], "it does not move again"
        assert all(" running " in line for line in lab.status().values())
    finally:
        demo("--down", "--keep-packages")
    assert not lab.directory.exists()
