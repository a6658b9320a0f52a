"""Surveys of hosts, as the planner of the role host_network receives them."""

from __future__ import annotations

from typing import Any

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_plan import plan

INTERFACES = "/etc/network/interfaces"
PREFIX = "/etc/systemd/network/00-blixard-"
STATIC = (
    "allow-hotplug eno1\niface eno1 inet static\n\taddress 192.0.2.11/24\n\tgateway 192.0.2.1\n"
)
ADDRESS = {"local": "192.0.2.11", "prefixlen": 24, "scope": "global"}
BRIDGE = {"name": "br0", "type": "bridge", "ports": ["primary"]}
BOND = {"name": "bond0", "type": "bond", "ports": ["eno2", "primary"], "mode": "802.3ad"}
VLAN = {"name": "br0.20", "type": "vlan", "parent": "br0", "id": 20}
Json = dict[str, Any]


def link(name: str, kind: str = "", **fields: object) -> Json:
    info = {"linkinfo": {"info_kind": kind}} if kind else {}
    mac = f"52:54:00:00:00:0{name[-1]}"
    return {"ifname": name, "link_type": "ether", "address": mac, "mtu": 1500, **info, **fields}


def survey(interfaces: str = STATIC, **fields: object) -> Json:
    """Describe a freshly installed host with two NICs."""
    return {
        "links": [link("eno1", addr_info=[ADDRESS]), link("eno2")],
        "routes": [{"dst": "default", "gateway": "192.0.2.1", "dev": "eno1"}],
        "ssh_address": "192.0.2.11",
        "networkd": {"ActiveState": "inactive", "UnitFileState": "disabled"},
        "other_managers": [],
        "ifupdown_files": {INTERFACES: interfaces},
        "network_files": {},
        "networkd_paths": [],
        "files": {"/etc/resolv.conf": "search example.org\nnameserver 192.0.2.1\n"},
        "files_with_drop_ins": [],
        "resolv_conf_target": "/etc/resolv.conf",
        "dhcp_clients": {},
        "is_busy": False,
        **fields,
    }


def with_route(**settings: str) -> Json:
    """Return the bridge with a passed-through route."""
    return {**BRIDGE, "networkd": {"network": {"Route": {"Gateway": "192.0.2.1", **settings}}}}


def change(host: Json, *devices: Json) -> Any:
    result = plan(host, list(devices))
    assert not result["refusal"]
    return result["change"]


def bridged_host() -> Json:
    """Describe the host after the role has created br0, with one guest."""
    files = change(survey(), BRIDGE)["files"]
    bridge = link("br0", "bridge", addr_info=[ADDRESS], address=link("eno1")["address"])
    return survey(
        files.pop(INTERFACES),
        files=files,
        links=[
            link("eno1", master="br0"),
            link("eno2"),
            bridge,
            link("vnet0", "tun", master="br0"),
        ],
        routes=[{"dst": "default", "gateway": "192.0.2.1", "dev": "br0", "protocol": "static"}],
        networkd={"ActiveState": "active", "UnitFileState": "enabled"},
    )
