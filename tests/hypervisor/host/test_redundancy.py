"""Reads copies of sysfs. tests/system/real_host/test_redundancy.py uses real bonds and arrays."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from blixard.cli.doctor.facts import Level
from blixard.cli.doctor.networks import check_networks, network_facts
from blixard.config.loader import load
from blixard.hypervisor.host.redundancy import failed_redundancy_checks
from blixard.hypervisor.networks.bridge_links import bridge_links
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.uplinks import UplinkMonitor
from blixard.model.replicated.health import BridgeLink
from tests.cli.doctor.test_checks import GOOD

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
    "class/net/bond0.20/operstate": "up",
    "class/net/bond0.20/carrier": "1",
    "class/net/bond0.20/brport/state": "3",
    "class/net/br0/bridge/stp_state": "0",
    "class/net/br0/brif/bond0.20": "",
    "class/net/br0/brif/vnet0": "",
    "class/net/br0/mtu": "1500",
    "class/net/vnet0/tun_flags": "0x5002",
    "class/net/vnet0/mtu": "1300",
    **{f"class/net/eth{n}/carrier": "1" for n in (0, 1)},
    **{f"class/net/eth{n}/bonding_slave/mii_status": "up" for n in (0, 1)},
}
PARTNER = "class/net/bond0/bonding/ad_partner_mac"
LACP = {
    PARTNER: "ee:22:7f:aa:78:90",
    "class/net/bond0/bonding/ad_aggregator": "1",
    **{f"class/net/eth{n}/bonding_slave/ad_aggregator_id": "1" for n in (0, 1)},
}
MISWIRED = LACP | {"class/net/eth1/bonding_slave/ad_aggregator_id": "2"}
NO_PARTNER = MISWIRED | {PARTNER: "00:00:00:00:00:00"}
"""The attributes that Linux 6.12 shows when a switch stops LACP."""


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
        ({"class/net/bond0/flags": "0x1402", "class/net/eth1/carrier": "0"}, ""),
        ({"class/net/eth1/carrier": "0"}, "the bond bond0 has no link on eth1"),
        ({"class/net/eth0/bonding_slave/mii_status": "down"}, "the bond bond0 has no link on eth0"),
        ({"class/net/bond0/bonding/slaves": "eth0"}, "the bond bond0 has only the port eth0"),
        (LACP, ""),
        (MISWIRED, "the bond bond0 does not use eth1, which LACP has not aggregated"),
        (NO_PARTNER, "the bond bond0 has no LACP partner"),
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

    faults = {"class/net/bond0.20/mtu": "1400", "class/net/eth1/carrier": "0"}
    assert links({}) == {"lan": BridgeLink(mtu=1500)}
    assert links(faults) == {"lan": BridgeLink(1400, "the bond bond0 has no link on eth1")}
    assert links(faults, "mtu", "bond") == {"lan": BridgeLink()}


def test_an_uplink_is_lost_with_its_lacp_partner_only_if_it_had_one(tmp_path: Path) -> None:
    def problems(changes: dict[str, str]) -> tuple[str, str]:
        monitor = UplinkMonitor(tmp_path / "uplinks", (), write(tmp_path, changes) / "class/net")
        return monitor.problem("br0"), monitor.tunnel_problem("bond0.20")

    assert not any(problems(NO_PARTNER) + problems(LACP) + problems(MISWIRED))
    assert all("has lost its LACP partner" in problem for problem in problems(NO_PARTNER))
    assert not any(problems(LACP) + problems({PARTNER: ""}))


@pytest.mark.parametrize("networks", [{"networks": "lan=br0"}, {}], ids=["configured", "cluster"])
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (LACP, ""),
        (MISWIRED, "the bond bond0 does not use eth1"),
        ({"class/net/bond0.20/carrier": "0"}, "no uplink of the bridge br0 forwards"),
        ({"class/net/br0/bridge/stp_state": "1"}, "the bridge br0 runs STP"),
    ],
)
def test_doctor_judges_bonds_and_bridges_without_a_daemon(
    tmp_path: Path, networks: dict[str, str], changes: dict[str, str], message: str
) -> None:
    found = network_facts(load(None, {}, networks).settings, write(tmp_path, changes) / "class/net")
    findings = check_networks(replace(GOOD, networks=found))
    warnings = [f.message for f in findings if f.level is Level.WARN and f.check != "network-nat"]
    assert [warning[: len(message)] for warning in warnings] == [message] * bool(message)
