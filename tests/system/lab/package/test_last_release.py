"""A cluster that runs the package of the last release is upgraded under highly available guests."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.package.hosts import Hosts, lab_hosts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NODES = ("node1", "node2", "node3")
GUEST_HOSTS = NODES[:2]  # Debian 13 and Debian 12


def wait_armed(hosts: Hosts) -> None:
    instructions = "cat /run/blixard/guard/instructions"
    wait_until(
        lambda: all("guarded " in hosts.run(node, instructions) for node in GUEST_HOSTS),
        "the guards protect the guests",
    )


def upgrade_interval(hosts: Hosts, node: str) -> tuple[float, float]:
    """Return when dpkg unpacked the daemon, and when the new daemon opened its socket."""
    times = hosts.run(node, "stat --format=%.3Z /usr/bin/blixardd /run/blixard/api.sock")
    unpacked, started = map(float, times.split())
    assert unpacked < started
    return unpacked, started


def test_no_guest_reboots(release: Path, package: Path, last_release: Path) -> None:
    (old_package,) = last_release.glob("*.deb")

    with lab_hosts("deb-last", "--bare", "--with-libvirt") as hosts:
        settings = {"blixard_settings": {"backup": {"stores": {"nas": "/mnt/shared/backups"}}}}
        hosts.write_inventory(dict.fromkeys(NODES, settings), relays=[])
        hosts.install_collection(last_release)
        hosts.play("bootstrap", blixard_deb=old_package)
        hosts.run("node1", "blixard vm backup init nas")
        # A node reports its guard a few seconds after it has joined.
        wait_until(
            lambda: "cannot be fenced" not in hosts.run("node1", "blixard cluster ha status"),
            "every node can be fenced",
        )
        for node in GUEST_HOSTS:
            hosts.start_guest(node, "--copies 1 --ha restart")
        guests = [hosts.guests(node) for node in GUEST_HOSTS]
        wait_armed(hosts)

        hosts.install_collection(release)
        hosts.play("rolling_upgrade", blixard_deb=package)
        hosts.wait_upgraded(package)
        intervals = sorted(upgrade_interval(hosts, node) for node in NODES)
        assert all(first[1] < second[0] for first, second in pairwise(intervals))
        wait_armed(hosts)
        assert [hosts.guests(node) for node in GUEST_HOSTS] == guests
