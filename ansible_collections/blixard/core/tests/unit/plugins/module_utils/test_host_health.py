# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _host_health
from ansible_collections.blixard.core.plugins.module_utils._health_comparison import regressions

LINK = {"flags": "0x1003", "carrier": "1", "mtu": "9000", "speed": "10000"}
MEMBER = {**LINK, "device": "", "master": "", "bonding_slave/mii_status": "up", "bonding_slave/ad_aggregator_id": "1"}
PORT = {**LINK, "master": "", "brport/state": "3"}
HOST = {
    "class/net/eth0": MEMBER,
    "class/net/eth1": MEMBER,
    "class/net/bond0": {**PORT, "bonding/slaves": "eth0 eth1", "bonding/ad_aggregator": "1", "lower_eth0": ""},
    "class/net/vnet0": {**PORT, "tun_flags": "0x1", "speed": "10"},
    "class/net/br0": {**LINK, "bridge/stp_state": "0", "brif/bond0": "", "brif/vnet0": ""},
    "class/net/eth2": {**LINK, "device": ""},
    "class/net/eth2v0": {**LINK, "device/physfn": ""},
    "class/net/bxv7": {**LINK, "lower_br0": ""},
    "class/net/unused": {**LINK, "device": "", "carrier": "0"},
    "block/md0": {"md/array_state": "clean", "md/raid_disks": "2", "md/degraded": "0", "md/uuid": "3f2a9c1e-77b0"},
    "block/sda": {"size": "1"},
}


@pytest.fixture
def compare(tmp_path, monkeypatch):
    """Return the regressions from one host to another. A change of None removes the device."""

    def health(name, changes):
        changes = dict(changes)
        monkeypatch.setattr(_host_health, "failed_units", lambda units=changes.pop("units", []): units)
        for device in {**HOST, **changes}:
            if changes.get(device, {}) is not None:
                for attribute, value in {**HOST.get(device, {}), **changes.get(device, {})}.items():
                    path = tmp_path / name / device / attribute
                    path.parent.mkdir(parents=True, exist_ok=True)
                    path.write_text(value + "\n")
        return {"node": "n1", "components": {}, "problems": [], "host": _host_health.inspect(tmp_path / name)}

    def run(before, after):
        found = regressions(health(f"{before}", before), health(f"{after}", after), "host")
        return {item["id"]: item["message"] for item in found}

    return run


@pytest.mark.parametrize(
    ("damage", "key", "text"),
    [
        ({"class/net/eth1": {"carrier": "0"}}, "link/bond0", "working ports of bond0 is 1 instead of 2"),
        ({"class/net/eth1": {"bonding_slave/ad_aggregator_id": "2"}}, "link/bond0", "1 instead of 2"),
        ({"class/net/eth1": {"speed": "1000"}}, "speed/bond0", "1000 Mbit/s instead of 10000"),
        ({"class/net/br0": {"mtu": "1500"}}, "mtu/br0", "the MTU of br0 is 1500 instead of 9000"),
        ({"class/net/eth1": {"mtu": "1400"}}, "mtu/bond0", "the MTU of bond0 is 1400 instead of 9000"),
        ({"class/net/bond0": {"brport/state": "0"}}, "link/br0", "0 instead of 1"),
        ({"class/net/eth2": None}, "link/eth2", "0 instead of 1"),
        ({"block/md0": {"md/degraded": "1"}}, "raid/3f2a9c1e", "disks of md0 is 1 instead of 2"),
        ({"block/md0": {"md/array_state": "inactive"}}, "raid/3f2a9c1e", "0 instead of 2"),
        ({"units": ["chrony.service"]}, "unit/chrony.service", "journalctl -u chrony.service"),
    ],
)
def test_partial_damage_counts_unless_it_is_old(compare, damage, key, text):
    found = compare({}, damage)
    assert list(found) == [key] and text in found[key]
    assert not compare(damage, damage) and not compare(damage, {})


@pytest.mark.parametrize(
    "change",
    [
        {"class/net/vnet0": None, "class/net/bxv7": None, "class/net/eth2v0": None, "class/net/unused": None},
        {"class/net/bond0": {"brport/state": "4"}},
        {"class/net/eth2": {"speed": "-1"}},
        {"class/net/eth1": None, "class/net/eno2": MEMBER, "class/net/bond0": {"bonding/slaves": "eth0 eno2"}},
        {"block/md0": None, "block/md127": HOST["block/md0"]},
    ],
)
def test_the_changes_of_a_healthy_reboot_do_not_count(compare, change):
    assert not compare({}, change)


def test_sessions_connections_and_timer_jobs_do_not_count():
    units = [
        ("session-4.scope", "yes", ""),
        ("man-db.service", "no", "man-db.timer"),
        ("sshd@3.service", "no", "sshd.socket"),
        ("user@0.service", "no", ""),
        ("libvirtd.service", "no", "libvirtd.socket"),
        ("ceph-osd@3.service", "no", ""),
    ]
    shown = "\n".join("Id={0}\nTransient={1}\nTriggeredBy={2}\n".format(*unit) for unit in units)
    assert _host_health.lasting_units(shown) == ["ceph-osd@3.service", "libvirtd.service"]
