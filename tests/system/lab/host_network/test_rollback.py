"""The role host_network on a cluster whose hosts have their own kernels, with bonds and VLANs.

node1 has a manually created bridge and a guest with high availability. node2 has the configuration
of Debian's installer, and node3 is the witness. The last two tests keep their changes.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.clusters.lab import Lab
from tests.support.clusters.lab_cluster import LabCluster
from tests.system.lab.ha import guest
from tests.system.lab.ha.cluster import MEMORY_MIB
from tests.system.lab.host_network.hosts import BRIDGE, STATE, UNMASK, Devices, NetworkHost
from tests.system.lab.moves.cluster import NAMES
from tests.system.lab.moves.host import Host
from tests.system.lab.shared_storage.kernels import BECOME_WITNESS, wait

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

TWO_LEASES = "-eblixard_host_network_timeout=60"
LONG_TIMEOUT = "-eblixard_host_network_timeout=600"
BOND: dict[str, object] = {
    "name": "bond0",
    "type": "bond",
    "ports": ["vec1", "primary"],
    "mode": "active-backup",
}
CREATE_GUEST = f"""blixard network create lan --bridge br0
blixard image import /mnt/shared/guest.img --name counter --version 1
blixard vm create web --image counter:1 --memory {MEMORY_MIB}MiB --nic network=lan --node node1 \
    --copies 1 --ha restart"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    lab = Lab("host-rollback")
    try:
        lab("down")
        lab("up", "--own-kernels", "--hosts", "2")
        lab("install", "ifupdown", "bridge-utils")
        for name, stanza in (
            ("node1", "auto br0\niface br0 inet static\n bridge_ports vec0\n bridge_fd 0"),
            ("node2", "allow-hotplug vec0\niface vec0 inet static"),
        ):
            host = NetworkHost(lab, name)
            host.run(UNMASK)
            host.use_ifupdown(f"{stanza}\n address {host.address}/24")
            host.run("sync")
            lab("kill", name)
        lab("up", "--hosts", "3")
        NetworkHost(lab, "node3").run(BECOME_WITNESS)
        LabCluster(lab, NAMES, tmp_path_factory.mktemp("cluster"))
        (lab.directory / "shared/guest.img").write_bytes(guest.disk_image())
        NetworkHost(lab, "node1").run(CREATE_GUEST)
        yield lab
    finally:
        lab("down")


def with_vlan(address: str, **bridge: object) -> Devices:
    vlan = {"name": "br0.20", "type": "vlan", "parent": "br0", "id": 20}
    return [
        BOND,
        {**BRIDGE, "ports": ["bond0"], **bridge},
        {**vlan, "addresses": [f"{address}/24"]},
    ]


def wrong_vlan(host: NetworkHost) -> Devices:
    """Move the host's address to a VLAN, although the LAN is untagged."""
    return with_vlan(host.address, addresses=[])


def ha_status(lab: Lab) -> Any:
    return json.loads(lab.run_on("node1", "blixard cluster ha status -o json"))


def wait_rolled_back(host: NetworkHost, before: str) -> str:
    """Check that the host and the cluster are as before, and return the cause of the rollback."""
    is_idle = f"test ! -e {STATE}/pending.json -a ! -e {STATE}/disarmed"
    wait(lambda: host.succeeds(is_idle), "the host is reachable, and the change has ended")
    assert host.configuration() == before
    assert ha_status(host.lab)["armed"]
    return str(json.loads(host.run(f"cat {STATE}/last.json"))["problem"])


def wait_files_written(host: NetworkHost) -> None:
    path = host.lab.disk(host.name) / "etc/systemd/network/00-blixard-br0.netdev"
    wait(path.exists, "the change has begun")


def test_wrong_vlan_is_rolled_back(lab: Lab) -> None:
    host = NetworkHost(lab, "node2")
    before = host.configuration()
    assert "rolled the change back" in host.play(wrong_vlan(host), TWO_LEASES, fails=True)
    assert wait_rolled_back(host, before) == "the host no longer reached node1, node3"


def test_mistyped_gateway_is_rolled_back(lab: Lab) -> None:
    host = NetworkHost(lab, "node2")
    before, router = host.configuration(), f"{host.subnet}.99"
    host.play([{**BRIDGE, "gateway": router}], TWO_LEASES, fails=True)
    assert wait_rolled_back(host, before) == f"the router {router} did not answer on br0"


def test_change_is_rolled_back_if_the_controller_is_killed(lab: Lab) -> None:
    host = NetworkHost(lab, "node2")
    before = host.configuration()
    with host.launch([BRIDGE], TWO_LEASES):
        wait_files_written(host)
    assert "did not confirm" in wait_rolled_back(host, before)


def test_change_is_rolled_back_after_a_power_loss(lab: Lab) -> None:
    host = NetworkHost(lab, "node2")
    before = host.configuration()
    with host.launch(wrong_vlan(host), LONG_TIMEOUT):
        wait_files_written(host)
        wait(
            lambda: not NetworkHost(lab, "node3").succeeds("ping -c1 -W3 node2"), "node2 is cut off"
        )
    host.power_cycle()
    assert "restarted before the confirmation" in wait_rolled_back(host, before)


def test_armed_guest_stays_attached_and_is_not_fenced(lab: Lab) -> None:
    host = NetworkHost(lab, "node1")
    NetworkHost(lab, "node2").play(with_vlan("192.0.2.2"), LONG_TIMEOUT)  # The replica needs br0.
    wait(lambda: ha_status(lab)["vms"][0]["armed"], "the VM is armed")
    before = host.configuration()
    # The kernel logs each time that a tap device leaves or joins a bridge.
    guest_history = (
        "cat /run/libvirt/qemu/*.pid; dmesg | grep 'vnet[0-9]'; "
        "journalctl -qu blixard-guard | grep -E 'freezing|killing' || true"
    )
    history = host.run(guest_history)
    assert "entered forwarding state" in history

    host.play(wrong_vlan(host), TWO_LEASES, fails=True)
    assert "no longer reached" in wait_rolled_back(host, before)
    devices = with_vlan("192.0.2.1")
    host.play(devices, LONG_TIMEOUT)

    wait(lambda: ha_status(lab)["vms"][0]["armed"], "the VM is armed again")
    assert ha_status(lab)["vms"][0]["node"] == "node1"
    assert host.run(guest_history) == history
    assert not Host(lab, "node1").resets
    assert "changed=0" in host.play(devices)


def test_bond_fails_over_and_a_bridge_filters_vlans(lab: Lab) -> None:
    other = NetworkHost(lab, "node2")
    NetworkHost(lab, "node1").play(with_vlan("192.0.2.1"), LONG_TIMEOUT)
    other.play(with_vlan("192.0.2.2"), LONG_TIMEOUT)
    other.run("ip link set $(cat /sys/class/net/bond0/bonding/active_slave) down")
    wait(lambda: other.succeeds("ping -c1 192.0.2.1"), "the VLAN works on the bond's other port")

    # Changed settings reach an existing bond and bridge, and survive a reboot. The lab's switch
    # does not speak LACP, so the bond keeps only one port.
    lacp = {**BOND, "ports": ["primary"], "mode": "802.3ad", "lacp_rate": "fast"}
    other.play([lacp, *with_vlan("192.0.2.2", vlans="30-31")[1:]], LONG_TIMEOUT)
    other.power_cycle()
    assert other.links()["bond0"]["linkinfo"]["info_data"]["ad_lacp_rate"] == "fast"
    (uplink,) = json.loads(other.run("bridge -j vlan show dev bond0"))
    assert [entry["vlan"] for entry in uplink["vlans"]] == [1, 20, 30, 31]
    wait(lambda: other.succeeds("ping -c1 192.0.2.1"), "the VLAN works on the VLAN-aware bridge")
