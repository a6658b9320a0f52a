"""Generated network configurations, rendered by Debian 13's cloud-init for each network stack."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from blixard.cloud_init.network import generate_config, with_mac_identifier
from blixard.model.vm import NicSpec
from tests.support.programs.daemon import ROOT

pytestmark = pytest.mark.long

RENDERERS = ("netplan", "network_manager", "sysconfig", "eni")
DNS = "192.0.2.53"
RENDER = """
import importlib, json, logging, sys, yaml
from cloudinit.distros import rhel
from cloudinit.net import network_state

logging.basicConfig(level=logging.WARNING)
# By default, and through netplan's own module, the renderer writes to the host's /etc/netplan.
sys.modules["netplan"] = None
SETTINGS = {
    "netplan": {"netplan_path": "etc/netplan/50-cloud-init.yaml"},
    "sysconfig": rhel.Distro.renderer_configs["sysconfig"],
}
for name, text, target in json.load(sys.stdin):
    module = importlib.import_module(f"cloudinit.net.{name}")
    renderer = module.Renderer(dict(SETTINGS.get(name, {})))
    state = network_state.parse_net_config_data(yaml.safe_load(text), renderer=renderer)
    renderer.render_network_state(state, target=target)
"""


def nics(*settings: str) -> list[NicSpec]:
    """Return an interface for each text "ADDRESSES via GATEWAYS". An empty text means DHCP."""
    return [
        NicSpec(
            "lan",
            f"52:54:00:00:00:1{index}",
            static_addresses=tuple(text.partition(" via ")[0].split()),
            gateways=tuple(text.partition(" via ")[2].split()),
        )
        for index, text in enumerate(settings)
    ]


DUAL_STACK = "192.0.2.21/24 2001:db8::21/64 via 192.0.2.1 fe80::1"
CASES = {
    "dhcp": nics(""),
    "two with dhcp": nics("", ""),
    "ipv4": nics("192.0.2.21/24 192.0.2.22/24 via 192.0.2.1"),
    "ipv6": nics("2001:db8::21/64 via 2001:db8::1"),
    "no gateway": nics("192.0.2.21/24"),
    "dual stack": nics(DUAL_STACK),
    "ipv6 first": nics("2001:db8::21/64 192.0.2.21/24 via fe80::1 192.0.2.1"),
    "only an ipv6 gateway": nics("192.0.2.21/24 2001:db8::21/64 via fe80::1"),
    "only an ipv4 gateway": nics("2001:db8::21/64 192.0.2.21/24 via 192.0.2.1"),
    "dhcp and dual stack": nics("", DUAL_STACK),
    "two gateways": nics(DUAL_STACK, "198.51.100.7/24 via 198.51.100.1"),
    "on-link": nics("203.0.113.7/32 via 192.0.2.1"),
    "on-link dual stack": nics("203.0.113.7/32 2001:db8::7/128 via 192.0.2.1 2001:db8:1::1"),
}
DEFAULT_ROUTES = {
    "netplan": (r"to: 0\.0\.0\.0/0\s+via: {}\n", r"to: ::/0\s+via: {}\n"),
    "network_manager": (r"route\d=0\.0\.0\.0/0,{}\n", r"route\d=::/0,{}\n"),
    "sysconfig": (r"\nGATEWAY={}\n", r"\nIPV6_DEFAULTGW={}\n"),
    "eni": (r"route add default gw {} ", r"route add -A inet6 default gw {} "),
}


@pytest.fixture(scope="module")
def rendered(tmp_path_factory: pytest.TempPathFactory) -> dict[tuple[str, str], str]:
    """The text of all files that a renderer writes, by renderer and case."""
    package = ROOT / ".cache" / "guest" / "cloud-init"
    subprocess.run([ROOT / "scripts" / "unpack-cloud-init", package], check=True)
    targets = {
        (name, case): tmp_path_factory.mktemp("guest") for name in RENDERERS for case in CASES
    }
    jobs = [
        (name, with_mac_identifier(generate_config(CASES[case], [DNS])), str(target))
        for (name, case), target in targets.items()
    ]
    done = subprocess.run(
        [sys.executable, "-c", RENDER],
        env=os.environ | {"PYTHONPATH": str(package / "usr/lib/python3/dist-packages")},
        input=json.dumps(jobs),
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return {key: read_files(target) for key, target in targets.items()}


def read_files(directory: Path) -> str:
    return "\n".join(path.read_text() for path in sorted(directory.rglob("*")) if path.is_file())


@pytest.mark.parametrize("case", CASES)
@pytest.mark.parametrize("renderer", RENDERERS)
def test_the_guest_gets_every_address_and_default_route(
    rendered: dict[tuple[str, str], str], renderer: str, case: str
) -> None:
    text = rendered[renderer, case]
    for nic in CASES[case]:
        assert all(ip in text for ip in nic.static_ips)
        assert nic.static_ips or re.search("dhcp4: true|method=auto|=dhcp|inet dhcp", text)
        for gateway in nic.gateways or ():
            assert re.search(DEFAULT_ROUTES[renderer][":" in gateway].format(gateway), text), text
    # NetworkManager needs an address of the DNS server's IP version. Only netplan gets the DNS
    # servers of a DHCP interface.
    if renderer == "netplan" or any("." in ip for ip in CASES[case][-1].static_ips):
        assert DNS in text


@pytest.mark.parametrize(
    ("renderer", "route"),
    [
        ("netplan", "on-link: true"),
        ("network_manager", "route1=192.0.2.1/32,0.0.0.0\n"),
        ("sysconfig", "ADDRESS0=192.0.2.1\nGATEWAY0=0.0.0.0\nNETMASK0=255.255.255.255\n"),
    ],
)
def test_a_gateway_outside_the_subnet_is_reachable(
    rendered: dict[tuple[str, str], str], renderer: str, route: str
) -> None:
    assert route in rendered[renderer, "on-link"]


def test_netplan_gets_the_dhcp_identifier(rendered: dict[tuple[str, str], str]) -> None:
    devices = yaml.safe_load(rendered["netplan", "two with dhcp"])["network"]["ethernets"]
    assert [device["dhcp-identifier"] for device in devices.values()] == ["mac", "mac"]
