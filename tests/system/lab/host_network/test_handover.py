"""The role host_network on the stock configurations of Debian 12 and 13, in containers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.clusters.lab import Lab
from tests.support.waiting import wait_until
from tests.system.lab.host_network.hosts import BRIDGE, Devices, NetworkHost, lan_router

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)]

HOSTS = {"dhclient": "node1", "dhcpcd": "node2"}
AS_SUDO_USER = "-eansible_user=admin ansible_become=true ansible_control_path=%(directory)s/%%C"
ADD_SUDO_USER = """useradd -m admin; cp -r /root/.ssh ~admin; chown -R admin ~admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin"""
BLOCK_BRIDGE = "table inet test { chain input { type filter hook input priority 0; RULE; }; }"
RESOLVES = "getent hosts nas"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """Two hosts on a LAN with a router that serves DHCP and DNS."""
    lab = Lab("host-handover")
    try:
        lab("down")
        lab("up", "--bare", "--with-libvirt", "--hosts", "2", "--release", "bookworm,trixie")
        lab("install", "ifupdown", "isc-dhcp-client", "dhcpcd-base", "sudo")
        lab.run_on("node1", "dpkg --purge dhcpcd-base")
        lab.run_on("node2", "dpkg --purge isc-dhcp-client")
        hosts = [NetworkHost(lab, name) for name in HOSTS.values()]
        with lan_router(hosts[0], {h.links()["host0"]["address"]: h.address for h in hosts}):
            yield lab
    finally:
        lab("down")


def boot(host: NetworkHost) -> None:
    host.power_cycle()
    wait_until(lambda: host.succeeds(RESOLVES), "the host is reachable, and resolves names")


def lease(host: NetworkHost) -> list[str]:
    """Return the server's record: the end, MAC address, IP address, name and client identifier."""
    lines = (host.lab.directory / "leases").read_text().splitlines()
    return next(line.split() for line in lines if host.address in line)


@pytest.mark.parametrize("client", HOSTS)
def test_lease_and_dns_survive_rollback_handover_and_reboot(lab: Lab, client: str) -> None:
    host = NetworkHost(lab, HOSTS[client])
    host.run(ADD_SUDO_USER)
    host.use_ifupdown("auto host0\niface host0 inet dhcp")
    boot(host)
    before, first_lease = host.configuration(), lease(host)
    client_runs = f"grep -sqx {client} /proc/[0-9]*/comm"

    forecast = host.play([BRIDGE], "--check", "--diff", AS_SUDO_USER)
    assert "changed=1" in forecast
    assert "-iface host0 inet dhcp" in forecast
    assert host.configuration() == before

    # Only new SSH connections fail, so the host's own checks pass.
    rule = "iifname br0 tcp dport 22 tcp flags == syn drop"
    host.run(f"nft '{BLOCK_BRIDGE.replace('RULE', rule)}'")
    output = host.play([BRIDGE], "-eblixard_host_network_timeout=25", fails=True)
    assert "rolled the change back, because the controller did not confirm" in output
    assert host.configuration() == before
    host.run(f"{client_runs}; nft delete table inet test")

    host.play([BRIDGE], AS_SUDO_USER)
    assert not host.succeeds(client_runs)
    assert host.succeeds(RESOLVES)
    assert lease(host)[1:] == first_lease[1:]

    boot(host)
    assert host.links()["host0"]["master"] == "br0"
    assert lease(host)[1:] == first_lease[1:]
    assert "changed=0" in host.play([BRIDGE], AS_SUDO_USER)


def test_static_addresses_routes_and_resolvconf_move_to_the_bridge(lab: Lab) -> None:
    host = NetworkHost(lab, "node1")
    router = f"{host.subnet}.2"
    lab("install", "resolvconf")
    host.use_ifupdown(f"""auto host0
iface host0 inet static
    address {host.address}
    netmask 255.255.255.0
    gateway {router}
    dns-nameservers {router}
    dns-search example.test
    up ip route add 198.51.100.0/24 via {router}
iface host0 inet6 static
    address 2001:db8::11/64
    gateway 2001:db8::1""")
    boot(host)

    host.run("ip address add 192.0.2.7/32 dev host0")
    before = host.configuration()
    assert "192.0.2.7/32, which is in no configuration file" in host.play([BRIDGE], fails=True)
    assert host.configuration() == before
    host.run("ip address delete 192.0.2.7/32 dev host0")

    host.run("ip route delete 198.51.100.0/24")  # the rollback's ifup adds the route again
    output = host.play([BRIDGE], "-eblixard_host_network_timeout=25", fails=True)
    assert "rolled the change back, because the host gained the IPv4 route to 198.51" in output

    host.run(f"ip route add 203.0.113.0/24 via {router} proto bird")
    host.play([BRIDGE])
    host.run("ip address add 192.0.2.7/32 dev br0")
    before = host.configuration()
    assert "dev br0 proto bird" in before
    host.run("systemctl restart systemd-networkd; /lib/systemd/systemd-networkd-wait-online")
    assert host.configuration() == before
    boot(host)
    routes = host.run("systemctl start network-online.target; ip route; ip -6 route")
    for route in (f"default via {router}", f"100.0/24 via {router}", "default via 2001:db8::1"):
        assert f"{route} dev br0" in routes
    assert "changed=0" in host.play([BRIDGE])


def test_setting_that_networkd_ignores_is_rolled_back(lab: Lab) -> None:
    host = NetworkHost(lab, "node2")
    host.use_ifupdown(f"auto host0\niface host0 inet static\n address {host.address}/24")
    host.power_cycle()

    def with_route(**keys: int) -> Devices:
        route = {"Destination": "198.51.100.0/24", "Gateway": host.router, **keys}
        return [{**BRIDGE, "networkd": {"network": {"Route": [route]}}}]

    before = host.configuration()
    assert "has invalid settings" in host.play(with_route(Metrik=50), fails=True)
    assert host.configuration() == before

    host.play(with_route(Metric=50))
    assert "metric 50" in host.run("ip route show 198.51.100.0/24 dev br0")
    assert "confirmed the change" in host.run("journalctl -t blixard-host-network")
