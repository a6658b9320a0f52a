"""What the role host_network plans for a host, and what it refuses."""

from __future__ import annotations

import pytest

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_plan import plan
from tests.collection.plugins.host_surveys import (
    ADDRESS,
    BOND,
    BRIDGE,
    INTERFACES,
    PREFIX,
    STATIC,
    VLAN,
    Json,
    bridged_host,
    change,
    link,
    survey,
    with_route,
)


@pytest.mark.parametrize(
    "interfaces",
    [
        STATIC.rstrip(),
        STATIC.replace("\n", "\r\n"),
        STATIC.replace("/24", "\nnetmask 255.255.255.0 # the office\nbroadcast 192.0.2.255"),
        STATIC.replace("gateway", "# a comment \\\ngateway \\\n"),
        STATIC + "# This is an autoconfigured IPv6 interface\niface eno1 inet6 auto\n",
    ],
)
def test_spellings_of_a_stanza_give_the_same_bridge(interfaces: str) -> None:
    files, path = change(survey(interfaces), BRIDGE)["files"], f"{PREFIX}br0.network"
    assert files[path] == change(survey(), BRIDGE)["files"][path]
    assert {"Address=192.0.2.11/24", "Gateway=192.0.2.1"} <= set(files[path].splitlines())
    assert all(line.strip().startswith("#") for line in files[INTERFACES].splitlines())
    assert files[INTERFACES].replace("#blixard# ", "") == interfaces


def test_other_interfaces_stay_with_ifupdown() -> None:
    other = "iface eno2 inet dhcp\n  wpa-ssid office\n"
    text = change(survey(f"auto lo eno1 eno2\n{STATIC}{other}"), BRIDGE)["files"][INTERFACES]
    assert text.startswith("auto lo eno2\n")
    assert text.endswith(f"\n{other}")


def test_bond_and_bridge_take_the_mac_address_of_the_nic_in_use() -> None:
    files = change(survey(), {**BRIDGE, "ports": "bond0", "mtu": "9000"}, BOND)["files"]
    for name in ("bond0", "br0"):
        assert "MACAddress=52:54:00:00:00:01" in files[f"{PREFIX}{name}.netdev"]
    assert "MTUBytes=9000" in files[f"{PREFIX}eno2.network"]


def test_primary_is_the_unnamed_port_below_a_bridge_with_a_generated_mac_address() -> None:
    host = bridged_host()
    host["links"] = [
        link("eno1", master="bond0"),
        link("eno2", master="bond0"),
        link("bond0", "bond", master="br0"),
        link("br0", "bridge", addr_info=[ADDRESS]),
    ]
    expected = change(host, {**BRIDGE, "ports": ["bond0"]}, BOND)["expected"]
    assert expected["eno1"]["link"]["master"] == "bond0"


def test_dns_servers_replace_only_the_name_servers() -> None:
    device = {**BRIDGE, "dns": ["192.0.2.53"]}
    files = change(survey(), device)["files"]
    assert files["/etc/resolv.conf"] == "search example.org\nnameserver 192.0.2.53\n"
    with_resolved = survey(resolv_conf_target="/run/systemd/resolve/stub-resolv.conf")
    assert "/etc/resolv.conf" not in change(with_resolved, device)["files"]


def test_only_a_difference_causes_a_change() -> None:
    host = bridged_host()
    assert not change(host, BRIDGE)
    host["links"][0]["mtu"] = 1400
    assert change(host, BRIDGE)["devices"] == ["eno1"]


def test_only_new_routers_must_answer() -> None:
    assert not change(survey(), BRIDGE)["new_routers"]
    device = {
        **BRIDGE,
        "gateway": "192.0.2.2",
        "routes": [{"to": "10.0.0.0/8", "via": "192.0.2.3"}],
    }
    assert change(survey(), device)["new_routers"] == {"192.0.2.2": "br0", "192.0.2.3": "br0"}


def test_address_that_moves_to_the_bridge_is_not_new() -> None:
    result = plan(survey(), [{**BRIDGE, "addresses": ["192.0.2.11/25", "192.0.2.12/24"]}])
    assert result["addresses"] == ["192.0.2.11", "192.0.2.12"]
    assert result["new_addresses"] == ["192.0.2.12"]


def test_bridge_with_a_guest_is_never_deleted() -> None:
    assert not change(bridged_host(), BOND, {**BRIDGE, "ports": ["bond0"], "vlans": 20})["deleted"]
    assert "while vnet0 is attached" in plan(bridged_host(), [{**BRIDGE, "name": "br1"}])["refusal"]


@pytest.mark.parametrize(
    ("devices", "message"),
    [
        ([{**BRIDGE, "ports": ["eth0"]}], "no NIC eth0: choose from eno1, eno2"),
        ([{**BRIDGE, "ports": []}], "needs the option ports"),
        ([{**BRIDGE, "name": "../br0"}], "invalid or reserved"),
        ([{**BRIDGE, "name": "eno2"}], "exists with the type nic"),
        ([{**BRIDGE, "id": 20}], "has no option id"),
        ([{**BRIDGE, "vlans": "10,20-4095"}], "4095 is not between"),
        ([{**BRIDGE, "addresses": ["192.0.2.11"]}], "no prefix length"),
        ([{**BRIDGE, "addresses": ["192.0.2.12/24"]}], "would lose 192.0.2.11"),
        ([{**BRIDGE, "ports": ["br0.20"]}, VLAN], "built on itself"),
        ([{**BRIDGE, "ports": ["eno1", "eno2"]}], "could form a loop"),
        ([{**BRIDGE, "ipv6": False, "accept_ra": True}], "ipv6 is false"),
        ([{**BRIDGE, "networkd": {"netdev": {"Bridge": {"STP": True}}}}], "the role sets STP"),
        ([{**BRIDGE, "networkd": {"network": {"Network": {"NTP": "a\nb"}}}}], "one line"),
        ([{**BOND, "primary": "eno2"}], "needs the mode active-backup"),
        ([with_route(Destination="10.0.0.0/33")], "10.0.0.0/33"),
        ([with_route(Destinaton="10.0.0.0/8")], "no key Destinaton"),
        ([BRIDGE, BRIDGE], "listed twice"),
        ([BRIDGE, BOND], "eno1 is a port of both"),
        ([{**BRIDGE, "ports": ["bond0"]}, {**BOND, "dhcp": True}], "move its IP settings to br0"),
        ([{**BRIDGE, "mtu": 1500}, {**VLAN, "mtu": 9000}], "exceeds that of br0"),
        ([BRIDGE, {**VLAN, "addresses": "192.0.2.11/24"}], "set addresses to []"),
        ([{**BRIDGE, "addresses": []}, {**VLAN, "addresses": "192.0.2.11/24"}], "default route"),
    ],
)
def test_wrong_inventory_is_refused(devices: list[Json], message: str) -> None:
    assert message in plan(survey(), devices)["refusal"]


@pytest.mark.parametrize(
    ("host", "message"),
    [
        (survey(STATIC + "pre-up iptables-restore </etc/rules"), "the option pre-up"),
        (survey(STATIC + "iface eno1 inet6 dhcp"), "`iface eno1 inet6 dhcp` is not supported"),
        (survey(STATIC + "iface eno1:1 inet static\naddress 192.0.2.9/24"), "not active"),
        (survey("mapping eno*\n" + STATIC), "`mapping eno*` is not supported"),
        (survey(STATIC + "iface br9 inet manual\nbridge_ports eno1"), "connected to br9"),
        (survey(""), "would lose 192.0.2.11"),
        (survey(other_managers=["NetworkManager"]), "NetworkManager manages"),
        (survey(STATIC + "up ip route add 10.0.0.0/8 dev eno2"), "the option up (ip)"),
        (survey(STATIC + "up ip route del default"), "the option up (ip)"),
        (survey(STATIC + "up ethtool -K eno1 sg off"), "ethtool's setting sg"),
        (survey(STATIC + "up ethtool -K eno2 tso off"), "add eno2"),
        (survey(is_busy=True), "earlier change is not finished"),
        (survey(networkd_paths=["/etc/systemd/network/old.network"]), "would activate"),
        (survey(network_files={"eno1": "lan.network"}), "both lan.network and"),
        (survey(routes=[{"dst": "10.0.0.0/8", "dev": "eno1"}]), "route to 10.0.0.0/8"),
        (survey(links=[*survey()["links"], link("eno1.5", "vlan", link="eno1")]), "add eno1.5"),
        (
            survey("iface eno1 inet dhcp", dhcp_clients={"eno1": {"id": "custom", "pids": [9]}}),
            "custom identifier",
        ),
        (
            survey(
                "", network_files={"eno1": "lan"}, files={"lan": "[Network]\nIPMasquerade=ipv4"}
            ),
            "remove IPMasquerade in [Network]",
        ),
    ],
)
def test_unknown_configuration_is_refused(host: Json, message: str) -> None:
    assert message in plan(host, [BRIDGE])["refusal"]
