"""network-config: validation, static addresses, MAC replacement and generated DHCP settings."""

from __future__ import annotations

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from blixard.cloud_init.network import generate_config, problems, static_addresses, with_macs
from blixard.model.vm import NicSpec

V1 = """\
version: 1
config:
  - type: physical
    name: eth0
    mac_address: "52:54:00:AA:bb:01"
    subnets:
      - {type: static, address: 10.0.0.5/24, gateway: 10.0.0.1}
      - {type: dhcp4}
  - {type: nameserver, address: [10.0.0.2]}
"""
V2 = """\
network:
  version: 2
  ethernets:
    lan:
      match: {macaddress: "52:54:00:aa:bb:01"}
      addresses: [10.0.0.5/24, "2001:db8::5/64", "fe80::1/64", nonsense]
      nameservers: {addresses: [10.0.0.2]}
  bridges:
    br0:
      addresses:
        - 10.1.0.5/24: {label: "br0:1"}
"""


@pytest.mark.parametrize(
    "text",
    [
        "",
        V1.lower(),  # cloud-init compares MAC addresses case-sensitively
        V2,
        "version: 2\nethernets: {}\n",
        "network: {config: disabled}\n",
        "## template: jinja\nversion: {{ v1 }}\n",
        "# nothing\n",
    ],
)
def test_valid_config_causes_no_warning(text: str) -> None:
    assert problems(text) == ()


@pytest.mark.parametrize(
    ("text", "line", "expected"),
    [
        ("auto eth0\niface eth0 inet static\n address 10.0.0.5\n", 1, "/etc/network/interfaces"),
        ("# mine\n\niface eth0 inet dhcp\n", 3, "/etc/network/interfaces"),
        ("ethernets:\n  lan: {dhcp4: true}\n", 1, "version is missing"),
        ("version: 3\nethernets: {}\n", 1, "version 1 or 2"),
        ("version: 1\nethernets: {}\n", 1, "a list under config"),
        ("- type: physical\n", 1, "version 1 or 2"),
        ("version: 2\nethernets:\n\tlan: {}\n", 3, "tab"),
    ],
)
def test_config_that_cloud_init_ignores_is_reported_with_its_line(
    text: str, line: int, expected: str
) -> None:
    (problem,) = problems(text)
    assert problem.startswith(f"line {line}: ")
    assert expected in problem


def test_static_addresses_are_extracted() -> None:
    assert static_addresses(V1) == {"10.0.0.5"}
    assert static_addresses(V2) == {"10.0.0.5", "2001:db8::5", "10.1.0.5"}
    for text in ("", "version: 2\nethernets: [\n", generate_config([NicSpec()])):
        assert static_addresses(text) == frozenset()


def test_only_macs_are_replaced_regardless_of_case() -> None:
    first, second = "52:54:00:aa:bb:01", "52:54:00:aa:bb:02"
    assert with_macs(V1, {first: second}) == V1.replace("52:54:00:AA:bb:01", second)
    assert with_macs(f"{first} {second}", {first: second, second: first}) == f"{second} {first}"
    assert with_macs(V2, {}) == V2


def test_every_interface_uses_dhcp_and_the_first_has_the_default_route() -> None:
    macs = ["52:54:00:00:00:01", "52:54:00:00:00:02", "52:54:00:00:00:03"]
    text = generate_config([NicSpec(mac=mac) for mac in macs])
    assert problems(text) == ()
    interfaces = list(yaml.safe_load(text)["ethernets"].values())
    assert [interface["match"]["macaddress"] for interface in interfaces] == macs
    assert all(interface["dhcp4"] for interface in interfaces)
    metrics = [
        interface.get("dhcp4-overrides", {}).get("route-metric", 100) for interface in interfaces
    ]
    assert metrics == [100, 200, 300]


def test_second_ip_version_of_an_interface_has_no_metric() -> None:
    """Such a metric crashes cloud-init's renderer for NetworkManager."""
    addresses, gateways = ("2001:db8::21/64", "192.0.2.21/24"), ("192.0.2.1", "fe80::1")
    nic = NicSpec("lan", "52:54:00:00:00:01", static_addresses=addresses, gateways=gateways)
    (interface,) = yaml.safe_load(generate_config([nic]))["ethernets"].values()
    assert interface["addresses"] == ["192.0.2.21/24", "2001:db8::21/64"]
    assert [route["via"] for route in interface["routes"] if "metric" not in route] == ["fe80::1"]


@given(st.text(alphabet=st.characters(exclude_categories=("Cs",)), max_size=200))
def test_no_text_crashes_the_check(text: str) -> None:
    problems(text)
    static_addresses(f"version: 2\n{text}")
