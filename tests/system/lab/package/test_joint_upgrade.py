"""All daemons of a cluster from before the last release are upgraded together, under guests."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.clusters.lab import TIMEOUT_S
from tests.support.programs.released_versions import extract_version
from tests.support.waiting import wait_until
from tests.system.compatibility.version import V0_5, V0_16, Release
from tests.system.lab.package.hosts import BIN, Hosts, lab_hosts, wheel_variables

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NODES = ("node1", "node2", "node3")
GUEST_HOSTS = NODES[:2]  # Debian 13 and Debian 12
BUILD = """
BLIXARD_WEB_LIBRARIES=skip "$0/python" -m pip wheel --quiet --no-deps ./source
"$0/ansible-galaxy" collection build source/ansible_collections/blixard/core
# Each release pins its own version of aioquic.
"$0/python" -m pip download --quiet --no-deps --only-binary :all: --python-version 3.13 \\
    --dest wheels --constraint source/constraints/python3.13.txt aioquic
cp "$1" old-wheelhouse.tar
tar --append --file old-wheelhouse.tar wheels/*
"""


def build(old: Release, last_release: Path, directory: Path) -> dict[str, Path]:
    """Build an old release's wheel and collection, and return the variables that install it."""
    extract_version(old.commit, directory / "source", ".")
    wheelhouse = wheel_variables(last_release)["blixard_wheelhouse"]
    subprocess.run(["sh", "-ec", BUILD, BIN, wheelhouse], cwd=directory, check=True)
    return wheel_variables(directory)


def is_armed(hosts: Hosts) -> bool:
    return "guarded " in hosts.run("node1", "cat /run/blixard/guard/instructions")


def refusal(hosts: Hosts, playbook: str, **variables: object) -> str:
    """Run a playbook that must fail before its first change, and return its output."""
    done = hosts.try_play(playbook, **variables)
    assert done.returncode != 0
    assert set(re.findall(r" ok=\d+ +changed=(\d+)", done.stdout)) == {"0"}
    return done.stdout


def apt_refusal(hosts: Hosts, package: Path, variables: str = "") -> str:
    command = f"{variables} apt-get --yes install {hosts.share(package)} 2>&1"
    done = hosts.lab.try_run("ssh", "node3", command)
    assert done.returncode != 0, done.stdout
    hosts.run("node3", "test ! -e /usr/lib/blixard -a ! -e /opt/blixard/takeover-pending")
    return done.stdout


def interrupt_upgrade(hosts: Hosts, before: str, **variables: object) -> None:
    """Kill a joint upgrade when it prints the name of a play or task."""
    extra = json.dumps(variables | {"blixard_joint_upgrade": True}, default=str)
    with hosts.start_play("rolling_upgrade", "-e", extra) as process:
        assert process.stdout
        for line in process.stdout:
            print(line, end="")
            if before in line:
                process.kill()
                return
    pytest.fail(f"the playbook has ended before '{before}'")


def test_package_after_both_refusals_and_interruptions(
    release: Path, package: Path, last_release: Path, tmp_path: Path
) -> None:
    old = build(V0_16, last_release, tmp_path)
    with lab_hosts("joint-deb", "--bare", "--with-libvirt") as hosts:
        hosts.write_inventory(dict.fromkeys(NODES), relays=[])
        hosts.install_collection(tmp_path)
        hosts.play("bootstrap", **old)
        # A node reports its guard a few seconds after it has joined.
        wait_until(
            lambda: "cannot be fenced" not in hosts.run("node1", "blixard cluster ha status"),
            "every node can be fenced",
        )
        hosts.start_guest("node1", "--copies 1 --ha restart")
        hosts.start_guest("node2")
        guests = [hosts.guests(node) for node in GUEST_HOSTS]
        wait_until(lambda: is_armed(hosts), "the guard protects the highly available guest")
        hosts.install_collection(release)

        for playbook in ("rolling_upgrade", "bootstrap"):
            output = refusal(hosts, playbook, blixard_deb=package)
            assert "to 0.19.0 first" in output and "blixard_joint_upgrade=true" in output
        assert "cluster is too old" in apt_refusal(hosts, package)
        assert "still running" in apt_refusal(hosts, package, "BLIXARD_JOINT_UPGRADE=yes")

        joint = {"blixard_deb": package, "blixard_joint_upgrade": True}
        assert hosts.play("rolling_upgrade", "--check", **joint) > 0
        assert is_armed(hosts)
        for node in NODES:
            assert set(hosts.services(node).values()) == {"/opt/blixard/0.16.0"}

        interrupt_upgrade(hosts, "Upgrade all nodes together", blixard_deb=package)
        assert not any(hosts.services(node) for node in NODES)
        assert "cluster is too old" in apt_refusal(hosts, package)
        assert "is unfinished" in refusal(hosts, "rolling_upgrade", blixard_deb=package)
        interrupt_upgrade(hosts, "Verify the upgrade", blixard_deb=package)
        assert not is_armed(hosts)
        hosts.play("rolling_upgrade", **joint)

        hosts.wait_upgraded(package)
        for node in NODES:
            assert hosts.services(node) == dict.fromkeys(
                ("blixardd", "blixard-guard"), "/usr/lib/blixard"
            )
            hosts.run(node, "test ! -e /etc/blixard/joint-upgrade.json")
        wait_until(lambda: is_armed(hosts), "the new guard protects the highly available guest")
        assert [hosts.guests(node) for node in GUEST_HOSTS] == guests
        assert "watchdog resets" not in hosts.lab("status")


@pytest.mark.parametrize(
    ("old", "consensus"), [(V0_5, "raft"), (V0_16, "etcd")], ids=["0.5.0-raft", "0.16.0-etcd"]
)
def test_wheel_after_the_removal_of_a_dead_member(
    *,
    release: Path,
    package: Path,
    last_release: Path,
    tmp_path: Path,
    old: Release,
    consensus: str,
) -> None:
    variables = build(old, last_release, tmp_path)
    # Without keepalives, SSH waits forever on the bootstrap's connection to the killed host.
    settings = {
        "blixard_consensus": consensus,
        "ansible_ssh_extra_args": "-oServerAliveInterval=15",
    }
    joint = {**wheel_variables(release), "blixard_joint_upgrade": True}
    with lab_hosts("joint-wheel", "--bare", "--with-libvirt") as hosts:
        hosts.write_inventory(dict.fromkeys(NODES, settings), relays=[])
        hosts.install_collection(last_release)  # which can install all earlier versions
        hosts.play("bootstrap", **variables)
        hosts.start_guest("node1")
        guest = hosts.guests("node1")
        hosts.install_collection(release)

        hosts.lab("kill", "node3")
        assert "blixard cluster remove node3" in refusal(hosts, "rolling_upgrade", **joint)
        wait_until(
            lambda: (
                not hosts.lab.try_run(
                    "ssh", "node1", "blixard cluster remove node3 --yes"
                ).returncode
            ),
            "the dead member is removed",
        )
        hosts.write_inventory(dict.fromkeys(GUEST_HOSTS, settings), relays=[])

        assert hosts.play("rolling_upgrade", "--check", **joint) > 0
        hosts.play("rolling_upgrade", **joint)
        hosts.wait_upgraded(package, members=2)
        assert hosts.guests("node1") == guest
