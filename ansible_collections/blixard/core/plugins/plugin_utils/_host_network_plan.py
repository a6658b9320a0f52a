# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Plans the change that the program blixard-host-network applies on a host."""

from __future__ import annotations

from difflib import unified_diff

from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_ifupdown as ifupdown
from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_networkd as networkd
from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_networkd_reader as reader
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_host import Host
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_layout import Layout
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import Device, IpConfig, Refusal, family, parse_device
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_requested import removals, requested_differences

RESOLV_CONF = "/etc/resolv.conf"
CLOUD_INIT_PATH = "/etc/cloud/cloud.cfg.d/99-blixard-network.cfg"
WAIT_ONLINE_PATH = "/etc/systemd/system/systemd-networkd-wait-online.service.d/90-blixard.conf"
OWN_BRIDGE = (
    "To manage this host's network yourself, create the bridge with the host's own tools, set blixard_host_network "
    "to [] for this host, and name the bridge in blixard_networks"
)


def plan(survey: dict, entries: list[dict]) -> dict:
    """Return the keys that the filter host_network_plan documents."""
    result = {"refusal": "", "change": {}, "diff": "", "addresses": [], "new_addresses": []}
    host = Host(survey)
    try:
        host.check_supported()
        layout = Layout(host, _parse_devices(host, entries))
        change = _change(host, layout)
    except Refusal as refusal:
        host.obstacles.append(str(refusal))
    if host.obstacles:
        return {**result, "refusal": "".join(f"\n- {obstacle}" for obstacle in dict.fromkeys(host.obstacles)) + f"\n{OWN_BRIDGE}"}
    for path, text in change.get("files", {}).items():
        lines = unified_diff(host.files.get(path, "").splitlines(), (text or "").splitlines(), path, path, lineterm="")
        result["diff"] += "".join(line + "\n" for line in lines)
    current = {address.partition("/")[0] for name in host.links for address in host.addresses(name)}
    planned = {address.partition("/")[0] for config in layout.ip_configs.values() for address in config.addresses}
    result.update(addresses=sorted(current | planned), new_addresses=sorted(planned - current))
    return {**result, "change": change}


def _parse_devices(host: Host, entries: list[dict]) -> list[Device]:
    devices = []
    for entry in entries:
        try:
            devices.append(parse_device(entry))
        except Refusal as refusal:
            host.obstacles.append(str(refusal))
    if len(devices) < len(entries):
        raise Refusal(host.obstacles.pop())
    return devices


def _change(host: Host, layout: Layout) -> dict:
    names = [*layout.devices, *layout.removed]
    files = _changed_files(host, layout)
    expected = {name: _expected_state(layout, name) for name in layout.devices}
    drifted = [name for name in layout.devices if not _matches(host, name, expected[name])]
    if not files and not drifted and host.survey["networkd"] == {"ActiveState": "active", "UnitFileState": "enabled"}:
        return {}
    old = {name: _complete_config(name, host.files, host.ip_config(name)) for name in names}
    new = {name: _complete_config(name, host.files | files, config) for name, config in layout.ip_configs.items()}
    configs = [*old.values(), *new.values()]
    for name in names:
        host.check_active(name)
        # The hooks of ifupdown, which may have added an address or a route, no longer run after the handover.
        if not new.get(name, IpConfig()).has_address or any(stanza.device == name for stanza in host.stanzas):
            host.check_explained(name, configs, layout.top(name), layout.ip_configs.get(layout.top(name), IpConfig()))
    # networkd does not change the settings of an existing bond or VLAN. A bridge stays, with its guests.
    deleted = [name for name in layout.removed if host.type(name) != "nic"] + [
        name
        for name in layout.devices
        if host.type(name) in ("bond", "vlan") and (name in drifted or f"{networkd.PREFIX}{name}.netdev" in files)
    ]
    interfaces = [stanza.words[1] for name in names for stanza in host.stanzas if stanza.device == name]
    hotplug = {name for stanza in host.stanzas if stanza.words[0] == "allow-hotplug" for name in stanza.words[1:]}
    return {
        "files": files,
        "devices": [name for name in names if name in drifted + deleted or f"{networkd.PREFIX}{name}.network" in files],
        "deleted": deleted,
        "expected": expected,
        "ifupdown_interfaces": list(dict.fromkeys(interfaces)),
        "hotplug_interfaces": sorted(hotplug.intersection(interfaces)),
        "dhcp_pids": [pid for name in names for pid in host.survey["dhcp_clients"].get(name, {}).get("pids", ())],
        "ssh_address": host.survey["ssh_address"] if host.ssh_device() else "",
        "gateways": _gateways(host, new),
        "new_routers": _new_routers(host, layout),
        "networkd": host.survey["networkd"],
        # A restart of networkd also affects the other devices that it manages.
        "successors": {name: layout.top(name) for name in (*names, *host.survey["network_files"])},
        "owned": {
            "addresses": [a for config in configs for a in config.addresses] + [a for name in names for a in host.endless_lease(name)],
            "routes": [list(route.path) for config in configs for route in config.routes],
            "dhcp_devices": [name for name in names if host.dhcp_client(name).get("pids")],
        },
        "removals": removals(old, new),
        **requested_differences(host, layout, old, new),
        **_passed_through(layout, files, new),
    }


def _passed_through(layout: Layout, files: dict[str, str | None], configs: dict[str, IpConfig]) -> dict:
    """Tell the host what to check of the option networkd, which only networkd and the kernel can validate."""
    texts = {path: text for path, text in files.items() if networkd.PASSED_THROUGH in (text or "")}
    routes = [route for name, config in configs.items() for route in config.routes if route not in layout.ip_configs[name].routes]
    return {
        "passed_after_line": {path: text.partition(networkd.PASSED_THROUGH)[0].count("\n") for path, text in texts.items()},
        # The kernel rejects a route whose gateway is unreachable.
        "passed_routes": [list(route.path) for route in routes if route.via and family(route.via) == family(route.to)],
    }


def _complete_config(name: str, files: dict[str, str], config: IpConfig) -> IpConfig:
    """Add what the inventory passes through to a device's configuration."""
    path = f"{networkd.PREFIX}{name}.network"
    return reader.convert(name, path, files[path]).ip if networkd.PASSED_THROUGH in files.get(path, "") else config


def _gateways(host: Host, configs: dict[str, IpConfig]) -> list[str]:
    """Return the gateways that must still respond. Those of IPv6 must do so only while the host has a route to them."""
    static = {route.via for config in configs.values() for route in config.routes}
    accepts_ra = any(config.accept_ra for config in configs.values())
    return [
        route["gateway"]
        for route in host.default_routes()
        if family(route["gateway"]) == 4 or route["gateway"] in static or (accepts_ra and route.get("protocol") == "ra")
    ]


def _new_routers(host: Host, layout: Layout) -> dict[str, str]:
    """Map each router that the host does not use yet to its device."""
    current = {route.get("gateway") for route in host.survey["routes"]}
    routers = {route.via: name for name, config in layout.ip_configs.items() for route in config.routes}
    return {router: name for router, name in routers.items() if router and router not in current}


def _changed_files(host: Host, layout: Layout) -> dict[str, str | None]:
    """Return the new text of each file that changes, or None for a file to delete."""
    files = dict.fromkeys(host.own_files)
    files.update(ifupdown.without(host.stanzas, layout.devices))
    files[networkd.SETTINGS_PATH] = networkd.SETTINGS
    for name, device in layout.devices.items():
        files.update({f"{networkd.PREFIX}{name}.{file}": text for file, text in _device_files(host, layout, device).items()})
    # cloud-init would write the disabled stanzas again. The files that it writes for netplan are overridden instead.
    if any("cloud-init" in stanza.path and stanza.device in layout.devices for stanza in host.stanzas):
        files[CLOUD_INIT_PATH] = networkd.HEADER + "network: {config: disabled}\n"
    # netplan makes the boot wait until its own devices are routable, which a port never is.
    if any("-netplan-" in host.survey["network_files"].get(name, "") for name in layout.devices):
        files[WAIT_ONLINE_PATH] = networkd.HEADER + "[Service]\nExecStart=\nExecStart=/lib/systemd/systemd-networkd-wait-online\n"
    return {path: text for path, text in files.items() if text != host.files.get(path)} | _resolver_file(host, layout)


def _device_files(host: Host, layout: Layout, device: Device) -> dict[str, str]:
    """Return the text of a device's files by suffix."""
    name = device.name
    config, carried, master = layout.ip_configs[name], layout.carried(name), layout.devices.get(layout.masters.get(name))
    if config.dhcp and not networkd.can_send(config.client_id):
        host.obstacles.append("the DHCP client has a custom identifier, so the lease would be lost: set addresses instead")
    files = {"network": networkd.network_file(device, config, master, list(layout.devices.values()), carried)}
    if device.type != "nic":
        files["netdev"] = networkd.netdev_file(device, layout.mac(name), carried)
    in_effect = reader.device_settings("link", host.files.get(host.survey.get("link_files", {}).get(name), ""))
    needs_link_file = "link" in dict(device.networkd) or any(s.file == "link" and s not in in_effect for s in carried)
    if host.permanent_mac(name) or (needs_link_file and device.type != "nic"):
        files["link"] = networkd.link_file(device, host.permanent_mac(name), carried)
    elif needs_link_file:
        host.obstacles.append(
            f"{name} has no unique permanent MAC address, so the role cannot apply its ethtool or link settings: "
            "move them to a .link file of your own that matches the NIC by Path, as the guide to host networking shows"
        )
    return files


def _resolver_file(host: Host, layout: Layout) -> dict[str, str]:
    """Keep DNS working without systemd-resolved, which is the only resolver that networkd informs."""
    target, current = host.survey["resolv_conf_target"], host.files.get(RESOLV_CONF, "")
    if target.startswith(("/run/systemd/resolve/", "/usr/lib/systemd/")):
        return {}
    text = current
    if servers := [server for device in layout.devices.values() for server in device.dns or ()]:
        lines = [line for line in current.splitlines() if not line.startswith("nameserver")]
        text = "\n".join([*lines, *(f"nameserver {server}" for server in servers), ""])
    # resolvconf fills its file in /run from ifupdown's stanzas, so the file would be empty after a reboot.
    is_volatile = target.startswith("/run/") and any(stanza.device in layout.devices for stanza in host.stanzas)
    return {RESOLV_CONF: text} if text != current or is_volatile else {}


def _expected_state(layout: Layout, name: str) -> dict:
    """Describe a device with the keys of `ip -json -details address`. 0 also stands for a missing setting."""
    device, config = layout.devices[name], layout.ip_configs[name]
    settings = {
        "bridge": {"vlan_filtering": int(bool(device.vlans)), "stp_state": int(bool(device.stp))},
        "bond": {"mode": device.mode, "xmit_hash_policy": device.hash_policy, "primary": device.primary or 0},
        "vlan": {"id": device.id},
    }
    parent = {"link": device.parent} if device.parent else {}
    return {
        "link": {"master": layout.masters.get(name), "mtu": device.mtu, **parent},
        "settings": settings.get(device.type, {}),
        "addresses": list(config.addresses),
        "dhcp": config.dhcp,
    }


def _matches(host: Host, name: str, expected: dict) -> bool:
    return (
        all(host.links.get(name, {}).get(key) == value for key, value in expected["link"].items())
        and all(host.settings(name).get(key, 0) == value for key, value in expected["settings"].items())
        and set(expected["addresses"]) <= set(host.addresses(name))
    )
