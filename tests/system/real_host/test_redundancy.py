"""The confined daemon finds the kernel's degraded bonds and RAID arrays, and its remedies work."""

from __future__ import annotations

import re

import pytest

from blixard.client import Client
from blixard.model.network import NetworkSpec
from blixard.model.problem import Problem
from tests.support.clusters.real_host import TIMEOUT_SECONDS, RealHost
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_SECONDS)]

BOND = """set -e
ip link add br9 up type bridge
ip link add bond9 master br9 type bond mode active-backup miimon 100
for n in 1 2; do
    ip link add nic$n type veth peer name cable$n
    ip link set nic$n master bond9
    ip link set cable$n up
done
ip link set bond9 up
"""
REMOVE_BOND = "for device in br9 bond9 nic1 nic2; do ip link delete $device; done"
ARRAY = """set -e
for n in 5 6 7; do truncate -s 8M /run/disk$n; losetup /dev/loop$n /run/disk$n; done
mdadm --create /dev/md9 --run --assume-clean --bitmap=none --level=1 --raid-devices=2 /dev/loop[56]
"""
REMOVE_ARRAY = "mdadm --stop /dev/md9; losetup --detach /dev/loop[567]; rm /run/disk[567]"


def until_listed(client: Client, kind: str, count: int) -> list[Problem]:
    return wait_until(
        lambda: [problem for problem in client.problems().problems if problem.kind == kind],
        holds=lambda found: len(found) == count,
        seconds=900,
        poll_seconds=3,
    )


def test_cable_of_a_bond_is_plugged_in_again(host: RealHost, client: Client) -> None:
    host.run(BOND)
    client.set_network(NetworkSpec(name="bonded", bridge="br9"))
    try:
        host.run("ip link set cable2 down")
        (problem,) = until_listed(client, "bond_degraded", 1)
        assert problem.detail == "the bond bond9 has no link on nic2"
        degraded = wait_until(
            lambda: client.network("bonded").degraded, seconds=900, poll_seconds=3
        )
        assert degraded == {problem.node: problem.detail}
        host.run("ip link set cable2 up")
        until_listed(client, "bond_degraded", 0)
    finally:
        client.delete_network("bonded")
        host.run(REMOVE_BOND)


def test_disk_of_an_array_is_replaced(host: RealHost, client: Client) -> None:
    host.run(ARRAY)
    try:
        host.run("mdadm /dev/md9 --fail /dev/loop6")
        (problem,) = until_listed(client, "raid_degraded", 1)
        assert problem.detail == "the RAID array /dev/md9 lacks 1 of its 2 disks"
        show, remove, add = re.findall("'(.*?)'", problem.remedy)
        assert re.search("faulty +/dev/loop6", host.run(show))
        host.run(f"{remove} && {add.replace('DEVICE', '/dev/loop7')}")
        until_listed(client, "raid_degraded", 0)
    finally:
        host.run(REMOVE_ARRAY)
