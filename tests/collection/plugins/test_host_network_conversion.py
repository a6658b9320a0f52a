"""How the role host_network converts the configurations that hosts commonly have."""

from __future__ import annotations

import pytest
import yaml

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

STATIC6 = STATIC + "iface eno1 inet6 static\naddress 2001:db8::11/64\n"
ADDRESS6 = {"local": "2001:db8::11", "prefixlen": 64, "scope": "global"}
RUNNING = {"ActiveState": "active", "UnitFileState": "enabled"}
BONDED = ({**BOND, "mode": "active-backup"}, {**BRIDGE, "ports": ["bond0"]})


def ifupdown_host(text: str, **sysctls: int) -> Json:
    addresses = [ADDRESS, ADDRESS6] if "inet6" in text else [ADDRESS]
    return survey(
        text, links=[link("eno1", addr_info=addresses, ipv6_sysctls=sysctls), link("eno2")]
    )


def netplan_host(network: str, link_file: str = "") -> Json:
    stem = "/run/systemd/network/10-netplan-eno1"
    return survey(
        "",
        networkd={**RUNNING, "UnitFileState": "enabled-runtime"},
        routes=[],
        network_files={"eno1": f"{stem}.network"},
        link_files={"eno1": f"{stem}.link"},
        files={
            f"{stem}.network": f"[Match]\nName=eno1\n[Network]\n{network}",
            f"{stem}.link": link_file,
        },
    )


def converted(host: Json, *devices: Json) -> dict[str, str]:
    """Return the role's files, each as one line. Also checks that a second run keeps the files."""
    files = change(host, *devices)["files"]
    stanzas = {path: files.get(path, text) for path, text in host["ifupdown_files"].items()}
    again = {**host, "files": host["files"] | files, "ifupdown_files": stanzas, "networkd": RUNNING}
    assert not change({**again, "routes": []}, *devices)["files"]
    return {path.removeprefix(PREFIX): " ".join(text.split()) for path, text in files.items()}


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (
            "up route add -net 192.0.2.0 netmask 255.255.255.0 gw 192.0.2.1 eno1",
            "Address=192.0.2.11/24 RouteMetric=1",
        ),
        ("up route add -host 10.0.0.1 dev $IFACE", "Destination=10.0.0.1/32 ["),
        ("up ip route add 10.0.0.0/8 dev eno1 metric 5", "Destination=10.0.0.0/8 Metric=5"),
        ("post-up route add -A inet6 default gw fe80::1 || true", "=::/0 Gateway=fe80::1"),
        ("up sleep 5; /sbin/ip -family inet6 route add 2001:db8:1::f dev eno1", "1::f/128"),
        ("gateway fe80::1\nmetric 9", "Gateway=fe80::1 GatewayOnLink=yes Metric=9"),
        ("gateway fe80::1\nautoconf 0", "IPv6AcceptRA=no"),
        ("", "IPv6AcceptRA=yes"),
        ("", "UseAutonomousPrefix=no"),
        ("up ip route add default via 192.0.2.1 table 100", "GatewayOnLink=yes Table=100"),
        ("dad-attempts 0", "IPv6DuplicateAddressDetection=0"),
    ],
)
def test_lines_of_providers_are_converted(lines: str, expected: str) -> None:
    assert expected in converted(ifupdown_host(STATIC6 + lines), BRIDGE)["br0.network"] + " ["


def test_passed_route_to_the_own_subnet_precedes_the_direct_route() -> None:
    files = converted(survey(), with_route(Destination="192.0.2.0/24"))
    assert "Address=192.0.2.11/24 RouteMetric=1" in files["br0.network"]


def test_point_to_point_address_keeps_its_peer() -> None:
    host = survey(STATIC + "pointopoint 192.0.2.1")
    host["links"][0]["addr_info"] = [{**ADDRESS, "prefixlen": 32}]
    assert "192.0.2.11/32 Peer=192.0.2.1/32" in converted(host, BRIDGE)["br0.network"]


@pytest.mark.parametrize(
    ("sysctls", "expected"),
    [
        ({"disable_ipv6": 1}, "LinkLocalAddressing=no IPv6AcceptRA=no"),
        ({"accept_ra": 0}, "LinkLocalAddressing=ipv6 IPv6AcceptRA=no"),
        ({"accept_ra": 1, "forwarding": 1}, "IPv6AcceptRA=no"),
        ({"accept_ra": 2, "forwarding": 1}, "IPv6AcceptRA=yes"),
    ],
)
def test_sysctls_decide_about_ipv6(sysctls: dict[str, int], expected: str) -> None:
    assert expected in converted(ifupdown_host(STATIC, **sysctls), BRIDGE)["br0.network"]


def test_autoconfigured_address_without_an_end_is_no_obstacle() -> None:
    host = survey()
    host["links"][0]["addr_info"].append({**ADDRESS6, "mngtmpaddr": True, "noprefixroute": True})
    assert "2001:db8" not in converted(host, BRIDGE)["br0.network"]


def test_new_device_has_ipv6_only_if_the_host_has() -> None:
    vlan = {**VLAN, "addresses": "10.0.0.1/24"}
    for text, value in ((STATIC, "no"), (STATIC6, "ipv6")):
        files = converted(ifupdown_host(text), BRIDGE, vlan)
        assert f"LinkLocalAddressing={value}" in files["br0.20.network"]


def test_gateway_replaces_only_its_own_family() -> None:
    host = ifupdown_host(STATIC6 + "gateway fe80::1")
    text = converted(host, {**BRIDGE, "gateway": "192.0.2.2"})["br0.network"]
    assert [word for word in text.split() if word.startswith("Gateway=")] == [
        "Gateway=192.0.2.2",
        "Gateway=fe80::1",
    ]
    assert "::" not in change(host, {**BRIDGE, "ipv6": False})["files"][f"{PREFIX}br0.network"]


def test_ipv4_gateway_does_not_excuse_the_loss_of_the_ipv6_gateway() -> None:
    host = ifupdown_host(STATIC6 + "gateway fe80::1")
    host["routes"].append({"dst": "default", "gateway": "fe80::1", "dev": "eno1"})
    vlan = {**VLAN, "addresses": "192.0.2.11/24,2001:db8::11/64", "gateway": "192.0.2.1"}
    assert "set gateway to fe80::1" in plan(host, [{**BRIDGE, "addresses": []}, vlan])["refusal"]


def test_nic_keeps_its_name_offloads_and_mac_address() -> None:
    host = survey(STATIC + "hwaddress ether 52:54:00:00:00:01\npre-up ethtool -K $IFACE tso off")
    host["links"][0]["permaddr"] = "02:00:00:00:00:aa"
    files = converted(host, BRIDGE)
    assert "PermanentMACAddress=02:00:00:00:00:aa Type=ether [Link] Name=eno1" in files["eno1.link"]
    assert "TCP6SegmentationOffload=off TCPSegmentationOffload=off" in files["eno1.link"]
    for name in ("eno1.network", "br0.netdev"):
        assert "MACAddress=52:54:00:00:00:01" in files[name]
    host["links"][1]["permaddr"] = "02:00:00:00:00:aa"
    assert "no unique permanent MAC address" in plan(host, [BRIDGE])["refusal"]


@pytest.mark.parametrize("mode", ["802.3ad", "balance-alb"])
@pytest.mark.parametrize("port", ["primary", "bond0"])
def test_refusal_of_a_bonded_host_prints_the_missing_entry(port: str, mode: str) -> None:
    bond = link("bond0", addr_info=[ADDRESS], address=link("eno1")["address"])
    bond["linkinfo"] = {"info_kind": "bond", "info_data": {"mode": mode}}
    host = survey(
        STATIC.replace("eno1", "bond0") + f"bond-slaves eno1 eno2\nbond-mode {mode}\n",
        links=[link("eno1", master="bond0"), link("eno2", master="bond0"), bond],
        routes=[{"dst": "default", "gateway": "192.0.2.1", "dev": "bond0"}],
    )
    bridge = {**BRIDGE, "ports": [port]}
    entry = yaml.safe_load(plan(host, [bridge])["refusal"].split("`")[1])
    assert entry == {"name": "bond0", "type": "bond", "ports": ["eno1", "eno2"], "mode": mode}
    expected = change(host, entry, bridge)["expected"]
    assert expected["bond0"]["link"]["master"] == "br0"
    assert expected["br0"]["addresses"] == ["192.0.2.11/24"]


@pytest.mark.parametrize("stp", ["on", "off"])
def test_bridge_keeps_its_timers_only_with_stp(stp: str) -> None:
    timers = f"bridge_ports eno1\nbridge_stp {stp}\nbridge_hello 3\nbridge_maxage 12\n"
    host = survey(
        STATIC.replace("eno1", "br0") + timers,
        links=[link("eno1", master="br0"), link("br0", "bridge", addr_info=[ADDRESS])],
        routes=[{"dst": "default", "gateway": "192.0.2.1", "dev": "br0"}],
    )
    netdev = change(host, BRIDGE)["files"][f"{PREFIX}br0.netdev"]
    assert ("HelloTimeSec=3\nMaxAgeSec=12" in netdev) == (stp == "on")


@pytest.mark.parametrize("line", ["post-up /sbin/ethtool -s $IFACE wol g", "ethernet-wol g"])
def test_nic_keeps_wake_on_lan(line: str) -> None:
    assert "WakeOnLan=magic" in converted(survey(STATIC + line), BRIDGE)["eno1.link"]


def test_bond_keeps_its_primary_and_delays_unless_the_inventory_differs() -> None:
    host = survey(
        STATIC
        + "iface eno2 inet manual\nbond-master bond0\nbond_primary eno2 eno1\nbond-updelay 200"
    )
    files = converted(host, *BONDED)
    assert "UpDelaySec=200ms" in files["bond0.netdev"]
    assert [name for name in files if "PrimarySlave=yes" in files[name]] == ["eno2.network"]
    files = converted(host, {**BONDED[0], "primary": "primary"}, BONDED[1])
    assert [name for name in files if "PrimarySlave=yes" in files[name]] == ["eno1.network"]


def test_cloud_init_stops_writing_the_stanzas_that_were_taken_over() -> None:
    files = converted(survey(ifupdown_files={f"{INTERFACES}.d/50-cloud-init": STATIC}), BRIDGE)
    assert "network: {config: disabled}" in files["/etc/cloud/cloud.cfg.d/99-blixard-network.cfg"]


def test_settings_of_netplan_move_to_the_bridge() -> None:
    network = """DHCP=yes\nLinkLocalAddressing=ipv6\nAddress=192.0.2.11/24\nDNS=192.0.2.53
[Route]\nDestination=0.0.0.0/0\nGateway=198.51.100.1\nGatewayOnLink=true\nTable=7
[RoutingPolicyRule]\nFrom=192.0.2.11\nTable=7\n[DHCP]\nRouteMetric=100\nUseMTU=true"""
    files = converted(netplan_host(network, "[Link]\nName=eno1\nWakeOnLan=magic"), BRIDGE)
    for text in (
        "DHCP=yes DNS=192.0.2.53",
        "GatewayOnLink=yes Table=7",
        "[RoutingPolicyRule] From=192.0.2.11 Table=7",
        "RouteMetric=100 [IPv6AcceptRA] RouteMetric=100",
    ):
        assert text in files["br0.network"]
    assert files["eno1.link"].endswith("[Link] Name=eno1 WakeOnLan=magic")


def test_passed_settings_end_when_they_leave_the_inventory() -> None:
    routes = [{"Destination": f"10.{number}.0.0/16", "Gateway": "192.0.2.1"} for number in (1, 2)]
    bridge = {**BRIDGE, "networkd": {"network": {"Route": routes, "Network": {"NTP": ["a", "b"]}}}}
    nic = {
        "name": "primary",
        "type": "nic",
        "networkd": {"link": {"Link": {"RxFlowControl": False}}},
    }
    files = converted(survey(), bridge, nic)
    assert files["br0.network"].endswith("10.2.0.0/16 Gateway=192.0.2.1 [Network] NTP=a NTP=b")
    assert files["eno1.link"].endswith("RxFlowControl=no")

    host = bridged_host()
    host["files"] |= change(host, bridge, nic)["files"]
    removal = change(host, BRIDGE)
    assert host["files"] | removal["files"] == bridged_host()["files"]
    assert ["10.1.0.0/16", "192.0.2.1"] in removal["owned"]["routes"]


def test_refusal_lists_all_obstacles() -> None:
    host = survey(STATIC + "up /root/firewall secret\nwpa-ssid office")
    host["links"][0]["addr_info"] = [ADDRESS, {**ADDRESS, "local": "192.0.2.7"}]
    host["links"].append(link("eno1.5", "vlan", link="eno1"))
    refusal = plan(host, [BRIDGE])["refusal"]
    for text in ("(/root/firewall)", "wpa-ssid", "192.0.2.7/24", "eno1.5", "blixard_networks"):
        assert text in refusal
    assert refusal.count("\n- ") == 4


def test_refusal_names_each_line_and_its_replacement() -> None:
    advice = {
        "ip -6 rule add from 2001:db8::11 table 100": "RoutingPolicyRule",
        "ip route add 10.0.0.0/8 via 192.0.2.1 advmss 1300": "`advmss`",
        "ip route add 10.0.0.0/8 via 192.0.2.1 table storage": "the table's number",
        "ip addr add 10.0.0.1/8 dev eno2": "networkd.network.Address",
        "iptables -A INPUT": "firewall service",
    }
    text = STATIC + "mtu \\\n1500\n" + "".join(f"up {command}\n" for command in advice)
    obstacles = plan(survey(text), [BRIDGE])["refusal"].split("\n- ")[1:]
    for number, (obstacle, expected) in enumerate(zip(obstacles, advice.values(), strict=True), 7):
        assert obstacle.startswith(f"{INTERFACES}:{number}: ")
        assert expected in obstacle


def test_address_command_is_converted() -> None:
    lines = "up ip addr add 192.0.2.7/24 dev eno1\ndown ip addr del 192.0.2.7/24 dev eno1"
    host = survey(STATIC + lines)
    host["links"][0]["addr_info"].append({**ADDRESS, "local": "192.0.2.7"})
    assert "Address=192.0.2.7/24" in converted(host, BRIDGE)["br0.network"]


def test_following_the_advice_removes_nothing() -> None:
    host = ifupdown_host(STATIC6 + "gateway fe80::1\nup ip route add 10.1.0.0/16 via 192.0.2.1")
    assert "2001:db8::11/64" in plan(host, [{**BRIDGE, "addresses": "192.0.2.7/24"}])["refusal"]
    host["links"][0]["addr_info"].append({**ADDRESS, "local": "192.0.2.7"})
    host["routes"].append({"dst": "10.2.0.0/16", "gateway": "192.0.2.3", "dev": "eno1"})
    addresses, route = map(yaml.safe_load, plan(host, [BRIDGE])["refusal"].split("`")[1::2])
    assert change(host, with_route(**route) | addresses)["removals"] == []


ADDRESS6_TEXT, ROUTE_TEXT = "address 2001:db8::11/64", "route to 10.1.0.0/16 via 192.0.2.1"


@pytest.mark.parametrize(
    ("options", "removed"),
    [
        ({"addresses": "192.0.2.11/24"}, [ADDRESS6_TEXT]),
        ({"ipv6": False}, [ADDRESS6_TEXT, "route to ::/0 via fe80::1"]),
        ({"gateway": "192.0.2.3"}, ["route to 0.0.0.0/0 via 192.0.2.1"]),
        ({"routes": [{"to": "10.2.0.0/16"}]}, [ROUTE_TEXT]),
        ({"routes": []}, ["route to 0.0.0.0/0 via 192.0.2.3 in table 7", ROUTE_TEXT]),
    ],
)
def test_plan_names_what_an_option_removes(options: Json, removed: list[str]) -> None:
    lines = """gateway fe80::1
up ip route add 10.1.0.0/16 via 192.0.2.1
up ip route add default via 192.0.2.3 table 7"""
    planned = change(ifupdown_host(STATIC6 + lines), BRIDGE | options)
    assert planned["removals"] == [f"the {text}" for text in removed]


def test_netplan_host_with_a_gateway_outside_its_subnet() -> None:
    """Hetzner configures its dedicated servers in this way."""
    host = netplan_host("""LinkLocalAddressing=ipv6
Address=192.0.2.11/32\nAddress=2001:db8::11/64\nDNS=198.51.100.53\nDNS=2001:db8:f::53
[Route]\nDestination=0.0.0.0/0\nGateway=192.0.2.1\nGatewayOnLink=true
[Route]\nDestination=::/0\nGateway=fe80::1""")
    gateways = ["192.0.2.1", "fe80::1"]
    host["links"][0]["addr_info"] = [{**ADDRESS, "prefixlen": 32}, ADDRESS6]
    host["routes"] = [{"dst": "default", "gateway": via, "dev": "eno1"} for via in gateways]
    files, planned = converted(host, BRIDGE), change(host, BRIDGE)
    assert files["br0.network"].endswith(
        "[Address] Address=192.0.2.11/32 [Address] Address=2001:db8::11/64 "
        "[Route] Destination=0.0.0.0/0 Gateway=192.0.2.1 GatewayOnLink=yes "
        "[Route] Destination=::/0 Gateway=fe80::1 GatewayOnLink=yes"
    )
    assert "LinkLocalAddressing=ipv6" in files["br0.network"]
    assert "DNS=198.51.100.53 DNS=2001:db8:f::53" in files["br0.network"]
    assert "MACAddress=52:54:00:00:00:01" in files["br0.netdev"]
    assert (planned["gateways"], planned["may_lose"]) == (gateways, [])
