"""The three-host demo: the leader dies during the playbook, and guests migrate and fail over."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.programs.daemon import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3 * TIMEOUT_S)]


def demo(*args: str) -> str:
    result = subprocess.run(
        [ROOT / "scripts" / "demo", *args],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=TIMEOUT_S,
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def migrations(lab: Lab, host: str) -> list[tuple[str, str]]:
    """Return the target and the state of each operation, as a host reports them."""
    found = json.loads(lab.run_on(host, "blixard operation list -o json"))
    return [(item["target"], item["state"]) for item in found]


def test_demo_survives_the_leaders_death_and_migrates_a_guest() -> None:
    if (ROOT / ".demo").exists():
        pytest.skip("a demo is running in this checkout, and the test would remove it")
    lab = Lab("demo")
    try:
        output = demo("--hosts", "3")
        assert lab.run_on("node1", "cat /etc/debian_version").startswith("13.")
        assert "powered off the leader, node1" in output
        assert "changed=2 failed=0" in output
        parts = [line.split()[2:4] for line in lab.status().values()]
        assert sorted(parts) == [
            ["running", "follower"],
            ["running", "follower"],
            ["running", "leader"],
        ]
        counted = re.search(
            r"on the console: (\d+) numbers, none missing, the longest pause", output
        )
        assert counted, output
        assert int(counted[1]) >= 40
        migrated = re.search(r"web1 is on (node\d) now", output)
        assert migrated, output
        # The rolling reboot adds a drain of each host, and the migrations of these drains.
        operations = migrations(lab, migrated[1])
        assert (migrated[1], "completed") in operations
        assert {state for _, state in operations} == {"completed"}
        assert re.search(r"db1 runs on node[23] after \d+ s", output), output
        notes = re.findall(r"/mnt/note (?:still )?says: (.*)", output)
        assert notes == [notes[0]] * 2
        second_output = demo("--hosts", "3")
        assert "changed=0 failed=0" in second_output
        assert "powered off the leader" not in second_output
        assert "cut the power" not in second_output
        assert migrations(lab, migrated[1]) == operations, (
            "the second run must not migrate the VM again"
        )
        assert all(" running " in line for line in lab.status().values())
    finally:
        demo("--down", "--keep-packages")
    assert not lab.directory.exists()
