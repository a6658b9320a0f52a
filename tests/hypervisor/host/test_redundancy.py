"""Reads copies of sysfs. tests/system/real_host/test_redundancy.py uses real bonds and arrays."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.host.redundancy import failed_redundancy_checks
from blixard.hypervisor.networks.bridge_links import bridge_links
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.replicated.health import BridgeLink

HEALTHY = {
    "block/md0/md/degraded": "0",
    "block/md0/md/raid_disks": "2",
    "block/md0/md/sync_action": "check",
    "block/md1/md/level": "raid0",
    "class/net/bonding_masters": "bond0",
    "class/net/bond0/bonding/slaves": "eth0 eth1",
    "class/net/bond0/flags": "0x1403",
    "class/net/bond0.20/lower_bond0": "",
    "class/net/bond0.20/mtu": "1500",
    "class/net/br0/brif/bond0.20": "",
    "class/net/br0/brif/vnet0": "",
    "class/net/br0/mtu": "1500",
    "class/net/vnet0/tun_flags": "0x5002",
    "class/net/vnet0/mtu": "1300",
    **{f"class/net/eth{n}/operstate": "up" for n in (0, 1)},
    **{f"class/net/eth{n}/bonding_slave/mii_status": "up" for n in (0, 1)},
}


def write(sysfs: Path, changes: dict[str, str]) -> Path:
    for name, text in (HEALTHY | changes).items():
        (sysfs / name).parent.mkdir(parents=True, exist_ok=True)
        (sysfs / name).write_text(f"{text}\n")
    return sysfs


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({}, ""),
        ({"class/net/bond0/bonding/slaves": ""}, ""),
        ({"class/net/bond0/flags": "0x1402", "class/net/eth1/operstate": "down"}, ""),
        ({"class/net/eth1/operstate": "down"}, "the bond bond0 has no link on eth1"),
        ({"class/net/eth0/bonding_slave/mii_status": "down"}, "the bond bond0 has no link on eth0"),
        ({"class/net/bond0/bonding/slaves": "eth0"}, "the bond bond0 has only the port eth0"),
        ({"block/md0/md/degraded": "1"}, "the RAID array /dev/md0 lacks 1 of its 2 disks"),
    ],
)
def test_a_lost_member_is_found(tmp_path: Path, changes: dict[str, str], message: str) -> None:
    found = failed_redundancy_checks(write(tmp_path, changes))
    assert "".join(check.message for check in found) == message


def test_an_array_that_is_being_rebuilt_needs_no_other_disk(tmp_path: Path) -> None:
    write(tmp_path, {"block/md0/md/degraded": "1", "block/md0/md/sync_action": "recover"})
    (found,) = failed_redundancy_checks(tmp_path)
    assert found.remedy.startswith("wait for the rebuild")


def test_a_network_has_the_limits_of_its_uplinks(tmp_path: Path) -> None:
    def links(changes: dict[str, str], *ignored: str) -> dict[str, BridgeLink]:
        bridges = {"lan": "br0", "dmz": "missing"}
        table = NetworkTable(bridges=bridges, ignored_checks=frozenset(ignored))
        return bridge_links(table, write(tmp_path, changes) / "class/net")

    faults = {"class/net/bond0.20/mtu": "1400", "class/net/eth1/operstate": "down"}
    assert links({}) == {"lan": BridgeLink(mtu=1500)}
    assert links(faults) == {"lan": BridgeLink(1400, "the bond bond0 has no link on eth1")}
    assert links(faults, "mtu", "bond") == {"lan": BridgeLink()}
