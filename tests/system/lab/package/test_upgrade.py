"""The Debian package takes over installations in /opt/blixard."""

from __future__ import annotations

import re
import subprocess
from itertools import pairwise
from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.daemon import ROOT
from tests.support.waiting import wait_until
from tests.system.compatibility.version import V0_13
from tests.system.lab.package.hosts import BIN, Hosts, lab_hosts

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NODES = ("node1", "node2", "node3")
BOOT_ID = r"boot: *\S+"


@pytest.fixture(scope="module")
def old(release: Path, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """The variables that install 0.13.0. The collection of 0.13.0 is next to the wheel."""
    directory = tmp_path_factory.mktemp("old")
    script = f"""
        git -C "$0" archive --prefix=source/ {V0_13.commit} | tar -x
        BLIXARD_WEB_LIBRARIES=skip "$1/python" -m pip wheel --quiet --no-deps ./source
        "$1/ansible-galaxy" collection build source/ansible_collections/blixard/core
    """
    subprocess.run(["sh", "-ec", script, ROOT, BIN], cwd=directory, check=True)
    (wheel,) = directory.glob("*.whl")
    (wheelhouse,) = release.glob("*-wheelhouse.tar")
    return {"blixard_wheel": wheel, "blixard_wheelhouse": wheelhouse}


def assert_all_run_from(hosts: Hosts, prefix: str) -> None:
    for node in NODES:
        assert hosts.services(node) == {"blixardd": prefix, "blixard-guard": prefix}


def upgrade_interval(hosts: Hosts, node: str) -> tuple[float, float]:
    """Return when dpkg unpacked the daemon, and when the new daemon opened its socket."""
    times = hosts.run(node, "stat --format=%.3Z /usr/bin/blixardd /run/blixard/api.sock")
    unpacked, started = map(float, times.split())
    assert unpacked < started
    return unpacked, started


def test_rolling_upgrade_under_running_guests(
    release: Path, package: Path, old: dict[str, Path]
) -> None:
    with lab_hosts("deb-upgrade", "--bare", "--with-libvirt") as hosts:
        hosts.write_inventory(dict.fromkeys(NODES), relays=[])
        hosts.install_collection(old["blixard_wheel"].parent)
        hosts.play("bootstrap", **old)
        hosts.start_guest("node1", "--copies 1 --ha restart")
        hosts.start_guest("node2")
        guests = [hosts.guests(node) for node in NODES[:2]]

        def is_armed() -> bool:
            return "guarded " in hosts.run("node1", "cat /run/blixard/guard/instructions")

        wait_until(is_armed, "the guard protects the highly available guest")
        hosts.install_collection(release)
        assert_all_run_from(hosts, "/opt/blixard/0.13.0")

        hosts.play("rolling_upgrade", "--limit", "node3", blixard_deb=package)
        assert hosts.services("node3")["blixardd"] == "/usr/lib/blixard"
        assert hosts.services("node2")["blixardd"] == "/opt/blixard/0.13.0"
        hosts.run("node3", "blixard vm migrate node2 --to node3")
        hosts.run("node2", "blixard vm migrate node2 --to node2")
        migrated = hosts.guests("node2")
        assert re.findall(BOOT_ID, migrated) == re.findall(BOOT_ID, guests[1]) != []
        guests[1] = migrated

        hosts.play("rolling_upgrade", blixard_deb=package)
        assert_all_run_from(hosts, "/usr/lib/blixard")
        assert hosts.member_states() == ["ready"] * 3
        intervals = sorted(upgrade_interval(hosts, node) for node in NODES)
        assert all(first[1] < second[0] for first, second in pairwise(intervals))
        assert [hosts.guests(node) for node in NODES[:2]] == guests
        wait_until(is_armed, "the new guard protects the highly available guest")


def test_relay_changes_to_the_package_and_back(
    release: Path, package: Path, old: dict[str, Path]
) -> None:
    host = "node1"
    with lab_hosts("deb-relay", "--bare", "--with-libvirt", "--hosts", "1") as hosts:
        hosts.write_inventory({}, relays=[host])
        hosts.install_collection(release)
        hosts.play("bootstrap", **old)
        assert hosts.play("rolling_upgrade", "--check", blixard_deb=package) > 0
        assert hosts.services(host) == {"blixard-relay": "/opt/blixard/0.13.0"}

        hosts.play("rolling_upgrade", blixard_deb=package)
        assert hosts.services(host) == {"blixard-relay": "/usr/lib/blixard"}

        refused = hosts.try_play("bootstrap", **old)
        assert refused.returncode != 0
        assert "apt-get remove blixard" in refused.stdout
        hosts.apt(host, "remove blixard")
        hosts.play("bootstrap", **old)
        assert hosts.services(host) == {"blixard-relay": "/opt/blixard/0.13.0"}


def test_apt_takes_over_a_manual_installation_without_the_guard(package: Path) -> None:
    host = "node1"
    with lab_hosts("deb-takeover", "--hosts", "1") as hosts:
        hosts.run(host, "systemctl disable --now blixard-guard")
        assert hosts.services(host) == {"blixardd": "/opt/blixard"}
        identity = "cat /etc/blixard/blixard.toml /var/lib/blixard/ca.pem"
        before = hosts.run(host, identity)

        hosts.apt(host, f"install {hosts.share(package)}")
        assert hosts.services(host) == {"blixardd": "/usr/lib/blixard"}
        assert hosts.run(host, identity) == before

        hosts.run(host, "rm -r /opt/blixard")
        hosts.lab("kill", host)
        hosts.lab("start", host)
        assert hosts.services(host) == {"blixardd": "/usr/lib/blixard"}
