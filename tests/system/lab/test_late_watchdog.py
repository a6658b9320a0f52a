"""The fencing test of blixard.core.verify, on a host whose watchdog is later than it reports."""

from __future__ import annotations

import os
import re
import subprocess
from typing import Any

import pytest

from blixard.scheduler.ha.timings import HaTimings
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.system.lab.ha.cluster import WATCHDOG_SECONDS
from tests.system.lab.moves.cluster import lab_environment
from tests.system.lab.package.hosts import Hosts
from tests.system.lab.package.test_verify import OPTIONAL_CHECKS

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

HOST, DELAY_SECONDS = "node3", 15
IMAGE = ROOT / ".cache/guest/tiny-debian.qcow2"


def fencing_result(hosts: Hosts) -> dict[str, Any]:
    results = hosts.verify(fence_host=HOST, skip=OPTIONAL_CHECKS, image=IMAGE)
    (row,) = (row for row in results if (row["check"], row["node"]) == ("fencing", HOST))
    return row


def test_a_late_watchdog_fails_until_the_remedy_is_applied() -> None:
    """LATE_WATCHDOG_LAB can name a running lab to use."""
    subprocess.run([ROOT / "scripts/guest-image", IMAGE], check=True)
    with lab_environment("late-watchdog", os.environ.get("LATE_WATCHDOG_LAB", "")) as env:
        hosts = Hosts(env.lab, collections=ROOT)
        hosts.write_inventory({HOST: {}, "node1": {}}, [])
        (env.lab.directory / "hosts" / HOST / "watchdog-delay").write_text(str(DELAY_SECONDS))

        late = fencing_result(hosts)
        assert late["status"] == "fail"
        assert f"waits only {WATCHDOG_SECONDS + HaTimings().margin_ms // 1000} s" in late["detail"]

        ((key, seconds),) = re.findall(r"Raise ha\.(\w+) by (\d+)", late["remedy"])
        hosts.run(HOST, rf"sed -i '/^\[ha\]/a {key} = {seconds}' /etc/blixard/blixard.toml")
        hosts.run(HOST, "systemctl restart blixardd")
        repaired = fencing_result(hosts)
        assert repaired["status"] == "pass", repaired
        assert [len(host.resets) for host in env.hosts.values()] == [0, 0, 2]
