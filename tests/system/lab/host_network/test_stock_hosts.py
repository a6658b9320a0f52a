"""The role host_network on a host with its own kernel and udev, configured as providers do.

Each test starts from a new configuration. The LAN's router serves DHCP and DNS, and advertises an
IPv6 prefix.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.clusters.lab import Lab
from tests.system.lab.host_network.hosts import BRIDGE, UNMASK, Devices, NetworkHost, lan_router
from tests.system.lab.shared_storage.kernels import wait

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(3600)]

PACKAGES = ("ifupdown", "ifenslave", "net-tools", "ethtool", "udev", "netplan.io")
MAC = "52:54:00:00:00:0b"
SHORT_TIMEOUT = "-eblixard_host_network_timeout=70"
RESET = """rm -rf /etc/netplan/* /etc/sysctl.d/ipv6.conf /etc/systemd/networkd.conf.d \
    /etc/systemd/system/systemd-networkd-wait-online.service.d; sed -i /vec0np0/d /init"""
# udev then finds the NIC under another name, as after an upgrade of the kernel.
RENAME_AT_BOOT = "sed -i '/^exec/i ip link set vec0 name vec0np0' /init"
BIRD_ROUTE = "203.0.113.0/24"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    lab = Lab("host-stock")
    try:
        lab("down")
        lab("up", "--own-kernels", "--hosts", "1")
        lab.run_on("node1", "systemctl disable --now blixardd blixard-guard libvirtd")
        lab("install", *PACKAGES, "systemd-resolved")
        lab.run_on("node1", UNMASK)
        yield lab
    finally:
        lab("down")


@pytest.fixture
def host(lab: Lab) -> Iterator[NetworkHost]:
    host = NetworkHost(lab, "node1")
    host.run(RESET)
    with lan_router(host, {MAC: host.address}):
        yield host


def reboot(host: NetworkHost, preparation: str = "true") -> None:
    host.run(f"{preparation}; sync")
    host.power_cycle()
    host.run("systemctl start network-online.target")


def wait_advertised(host: NetworkHost, device: str) -> None:
    has_route = f"ip -6 route show default proto ra | grep 'dev {device}'"
    wait(lambda: host.succeeds(has_route), f"{device} has the advertised default route")


def assert_wrong_vlan_rolls_back(host: NetworkHost) -> None:
    before = host.configuration()
    vlan = {"name": "br0.20", "type": "vlan", "parent": "br0", "id": 20, "gateway": host.router}
    devices: Devices = [{**BRIDGE, "addresses": []}, {**vlan, "addresses": f"{host.address}/24"}]
    assert "no longer reached" in host.play(devices, SHORT_TIMEOUT, fails=True)
    wait_advertised(host, "vec0")
    assert host.configuration() == before


def test_file_of_a_provider(host: NetworkHost) -> None:
    host.use_ifupdown(f"""auto vec0
iface vec0 inet static
  address {host.address}/24
  gateway {host.router}
  pre-up /sbin/ethtool -K $IFACE gso off
  up route add -net {host.subnet}.0 netmask 255.255.255.0 gw {host.router} dev vec0
iface vec0 inet6 static
  address 2001:db8:1::11/64
  dad-attempts 0
  post-up /sbin/ip -f inet6 route add 2001:db8:2::ff dev vec0
  post-up /sbin/ip -f inet6 route add 2001:db8:3::/48 via 2001:db8:2::ff""")
    reboot(host)
    wait_advertised(host, "vec0")
    host.run(f"ip route add {BIRD_ROUTE} via {host.router} proto bird")
    assert_wrong_vlan_rolls_back(host)

    host.play([BRIDGE])
    assert "dev br0 proto bird" in host.run(f"ip route show {BIRD_ROUTE}")

    reboot(host, RENAME_AT_BOOT)
    assert "renamed from vec0np0" in host.run("dmesg")
    assert host.links()["vec0"]["master"] == "br0"
    assert f"via {host.router} dev br0" in host.run(f"ip route get {host.subnet}.99")
    assert "via 2001:db8:2::ff dev br0" in host.run("ip route get 2001:db8:3::1")
    # This kernel's driver only records the request.
    assert "generic-segmentation-offload: on [requested off]" in host.run("ethtool -k vec0")
    wait_advertised(host, "br0")
    assert "changed=0" in host.play([BRIDGE])


def test_netplan_with_resolved(host: NetworkHost) -> None:
    nic = f'{{match: {{macaddress: "{MAC}"}}, set-name: vec0, dhcp4: true}}'
    netplan = f"network: {{version: 2, ethernets: {{vec0: {nic}}}}}"
    host.use_ifupdown("")
    host.run("ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf")
    reboot(host, f"umask 077; echo '{netplan}' >/etc/netplan/50-cloud-init.yaml")
    wait_advertised(host, "vec0")
    assert_wrong_vlan_rolls_back(host)

    def assert_bridged() -> None:
        resolves = "resolvectl query --cache=no nas.example.test | grep 'link: br0'"
        wait(lambda: host.succeeds(resolves), "resolved uses the DNS server of the bridge")
        nic = host.links()["vec0"]
        assert (nic["master"], nic["addr_info"]) == ("br0", [])

    host.play([BRIDGE])
    assert_bridged()
    host.run("ip tuntap add vnet0 mode tap; ip link set vnet0 master br0; netplan apply")
    assert_bridged()
    assert host.links()["vnet0"]["master"] == "br0"
    reboot(host, RENAME_AT_BOOT)
    assert_bridged()
    host.run("systemctl is-active systemd-networkd-wait-online")
    assert "changed=0" in host.play([BRIDGE])


def test_bond_without_ipv6_and_with_a_floating_address(host: NetworkHost) -> None:
    host.use_ifupdown(f"""auto bond0
iface bond0 inet static
  address {host.address}/24
  gateway {host.router}
  bond-slaves vec0 vec1
  bond-mode active-backup
  bond-miimon 100
  bond-updelay 200
  bond-primary vec1""")
    reboot(host, "printf 'net.ipv6.conf.%s.disable_ipv6=1\\n' all default >/etc/sysctl.d/ipv6.conf")
    bond: dict[str, object] = {
        "name": "bond0",
        "type": "bond",
        "ports": ["vec0", "vec1"],
        "mode": "active-backup",
    }
    bridge = {**BRIDGE, "ports": ["bond0"]}
    assert not host.run("ip -6 address")
    host.play([bond, bridge])
    assert not host.run("ip -6 address")

    host.run(f"ip address add {host.subnet}.100/24 dev br0")
    host.run(f"ip route add {BIRD_ROUTE} via {host.router} proto bird")
    before = host.configuration()
    route = {"Destination": "198.51.100.0/24", "Gateway": host.router, "Metric": 7}
    host.play([bond, {**bridge, "networkd": {"network": {"Route": route}}}])
    assert "metric 7" in host.run("ip route show 198.51.100.0/24")
    host.play([bond, bridge])
    host.run("systemctl restart systemd-networkd; /lib/systemd/systemd-networkd-wait-online")
    assert host.configuration() == before

    reboot(host)
    settings = host.links()["bond0"]["linkinfo"]["info_data"]
    assert (settings["primary"], settings["updelay"]) == ("vec1", 200)
    assert not host.run("ip -6 address")
    assert "changed=0" in host.play([bond, bridge])
