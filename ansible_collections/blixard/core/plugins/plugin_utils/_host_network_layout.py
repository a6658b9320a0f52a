# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Completes the inventory's devices with the host's current settings, and checks that they fit the host."""

from __future__ import annotations

from dataclasses import replace
from graphlib import CycleError, TopologicalSorter

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_addressing import with_options
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_host import Host, address_options
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    PRIMARY,
    Device,
    IpConfig,
    Refusal,
    Setting,
    family,
)

_MODES_WITH_PRIMARY = ("active-backup", "balance-tlb", "balance-alb")


class Layout:
    """The desired network of a host. In `devices`, each device follows those on which it is built."""

    def __init__(self, host: Host, entries: list[Device]) -> None:
        self._host = host
        self._named_ports = {port for entry in entries for port in entry.ports}
        self._bonds = {entry.name: entry for entry in entries if entry.type == "bond"}
        self._primary_bond = self._find_primary_bond()
        resolved = [self._resolve_primary(entry) for entry in entries]
        self._check_bonds_are_listed(resolved)
        self.devices = _sorted_with_nics(resolved)
        self.removed = sorted(host.managed - set(self.devices))
        self.masters: dict[str, str] = {}
        for device in self.devices.values():
            for port in device.ports:
                if port in self.masters:
                    raise Refusal(f"{port} is a port of both {self.masters[port]} and {device.name}: list it once")
                self.masters[port] = device.name
        self._device_settings = [pair for name in self.devices for pair in host.conversion(name).device_settings]
        for name in (*self.devices, *self.removed):
            self._check_neighbors(name)
        for device in self.devices.values():
            self._check_type(device)
        self.devices = {name: self._with_current_settings(device) for name, device in self.devices.items()}
        self.ip_configs = {name: self._ip_config(device) for name, device in self.devices.items()}
        self._check_access()

    def mac(self, name: str) -> str:
        """Return the MAC address under which switches and DHCP servers already know the host."""
        return self._host.mac(self._origin(name))

    def carried(self, name: str) -> list[Setting]:
        """Return the settings from the host's files that stay with a device."""
        settings = [setting for device, setting in self._device_settings if device == name]
        master = self.devices.get(self.masters.get(name))
        # Other devices get their MAC address from their netdev file, or from their bond.
        if self.devices[name].type == "nic" and not (master and master.type == "bond"):
            return settings
        return [setting for setting in settings if (setting.file, setting.key) != ("network", "MACAddress")]

    def top(self, name: str) -> str:
        """Return the device that takes over a device's addresses and routes."""
        return self.top(self.masters[name]) if name in self.masters else name

    def _origin(self, name: str) -> str:
        """Return the existing device whose MAC address and MTU a device takes."""
        host = self._host
        if name in host.links:
            return name
        origins = [self._origin(lower) for lower in self.devices[name].lower]
        in_use = {link.get("address") for other, link in host.links.items() if host.addresses(other)}
        return max(origins, key=lambda origin: (origin == host.ssh_device(), host.mac(origin) in in_use))

    def _find_primary_bond(self) -> str:
        """Return the existing bond for which "primary" stands below a bridge or VLAN, or "" if it stands for a NIC."""
        host, bond = self._host, self._host.primary_bond()
        if not bond or any(PRIMARY in entry.ports for entry in self._bonds.values()):
            return ""
        if bond in self._bonds:
            return bond if set(host.ports(bond)) <= set(self._bonds[bond].ports) else ""
        # Removing the entry of the role's own bond dissolves the bond.
        return "" if bond in host.managed else bond

    def _check_bonds_are_listed(self, entries: list[Device]) -> None:
        host = self._host
        used = {name for entry in entries for name in entry.lower} - {entry.name for entry in entries}
        if bonds := sorted(name for name in used if host.type(name) == "bond"):
            raise Refusal(
                f"the role must take over the bond {', '.join(bonds)} too: add {', '.join(map(host.bond_entry, bonds))} "
                "to blixard_host_network"
            )

    def _resolve_primary(self, device: Device) -> Device:
        if PRIMARY not in (device.name, device.primary, *device.lower):
            return device
        is_above_bond = self._primary_bond and device.type in ("bridge", "vlan")
        nic = self._primary_bond if is_above_bond else self._host.primary_nic(self._named_ports)
        ports = tuple(nic if port == PRIMARY else port for port in device.ports)
        names = {key: nic for key in ("name", "parent", "primary") if getattr(device, key) == PRIMARY}
        return replace(device, ports=ports, **names)

    def _check_type(self, device: Device) -> None:
        host, name = self._host, device.name
        current = host.type(name)
        if device.type == "nic" and not current:
            nics = ", ".join(link for link in host.links if host.type(link) == "nic")
            raise Refusal(f"the host has no NIC {name}: choose from {nics}")
        if current and current != device.type:
            raise Refusal(f"{name} exists with the type {current}: list it with that type, or use another name")
        for port in device.ports:
            kind = self.devices[port].type
            if kind == "bridge" or (device.type == "bond" and kind != "nic"):
                raise Refusal(f"the {kind} {port} cannot be a port of the {device.type} {name}: remove the port")
        if device.type == "bridge" and len(device.ports) > 1 and device.stp is None:
            host.obstacles.append(f"the ports of {name} could form a loop: put them into a bond, or set stp")
        if device.vlans is None and host.settings(name).get("vlan_filtering"):
            host.obstacles.append(f"{name} filters VLANs: list them in the option vlans, or set vlans to [] to stop filtering")

    def _check_neighbors(self, name: str) -> None:
        """Refuse to change a device on which a guest or an unlisted device depends."""
        host, known = self._host, {*self.devices, *self.removed}
        ports = [port for port in host.ports(name) if port not in known]
        if ports and name in self.removed:
            host.obstacles.append(f"{name} cannot be removed while {ports[0]} is attached: move its VMs and networks first")
        neighbors = [
            host.links.get(name, {}).get("master"),
            *(other for other, link in host.links.items() if link.get("link") == name),
            *(port for port in ports if host.type(port) in ("nic", "bond", "vlan")),
            # A stanza that is not active now would claim the device at the next boot.
            *(stanza.device for stanza in host.stanzas if name in stanza.lower),
            *(device for device, _setting in host.conversion(name).device_settings),
        ]
        for other in neighbors:
            if other and other not in known:
                host.obstacles.append(f"{name} is connected to {other}: add {other} to blixard_host_network, or remove it")

    def _with_current_settings(self, device: Device) -> Device:
        current = self._host.settings(device.name)
        device = replace(device, mtu=self._mtu(device.name))
        for lower in device.lower:
            if self._mtu(lower) < device.mtu:
                self._host.obstacles.append(f"the MTU of {device.name} exceeds that of {lower}: set mtu on both")
        if device.type == "bridge" and device.stp is None:
            return replace(device, stp=bool(current.get("stp_state")))
        if device.type == "bond":
            rate = device.lacp_rate or current.get("ad_lacp_rate", "slow")
            policy = device.hash_policy or current.get("xmit_hash_policy", "layer2")
            device = replace(device, primary=self._bond_primary(device))
            return replace(device, hash_policy=policy, lacp_rate=rate if device.mode == "802.3ad" else None)
        return device

    def _bond_primary(self, bond: Device) -> str:
        host, eligible = self._host, bond.ports if bond.mode in _MODES_WITH_PRIMARY else ()
        if bond.primary is None:
            configured = [host.conversion(name).primary for name in (bond.name, *bond.ports)]
            return next((port for port in (*configured, host.settings(bond.name).get("primary")) if port in eligible), "")
        if bond.primary and bond.primary not in eligible:
            modes = ", ".join(_MODES_WITH_PRIMARY[:-1]) + f" or {_MODES_WITH_PRIMARY[-1]}"
            host.obstacles.append(f"{bond.name}: the option primary needs the mode {modes}, and one of the bond's ports")
        return bond.primary

    def _mtu(self, name: str) -> int:
        device = self.devices[name]
        if device.mtu:
            return device.mtu
        if name in self.masters:
            return self._mtu(self.masters[name])
        of_ports = [self.devices[port].mtu for port in device.ports if self.devices[port].mtu]
        of_vlans = [other.mtu for other in self.devices.values() if other.parent == name and other.mtu]
        return max([min(of_ports, default=self._host.links[self._origin(name)]["mtu"]), *of_vlans])

    def _with_ports(self, name: str) -> list[str]:
        return [name, *(lower for port in self.devices[name].ports for lower in self._with_ports(port))]

    def _ip_config(self, device: Device) -> IpConfig:
        name = device.name
        if name in self.masters:
            if device.addresses or device.dhcp or device.gateway or device.routes or device.dns:
                self._host.obstacles.append(f"{name} is a port: move its IP settings to {self.masters[name]}")
            return IpConfig()
        sources = [source for source in self._with_ports(name) if self._host.ip_config(source).has_address]
        sources.sort(key=lambda source: source != self._host.ssh_device())
        if len(sources) > 1 and device.addresses is None and not device.dhcp:
            self._host.obstacles.append(f"both {sources[0]} and {sources[1]} have addresses: set addresses or dhcp on {name}")
        inherited = self._host.ip_config(sources[0]) if sources else IpConfig(link_local=self._host.uses_ipv6())
        return with_options(inherited, device)

    def _check_access(self) -> None:
        """Refuse a layout that is certain to cut the host off."""
        host, known, configs = self._host, {*self.devices, *self.removed}, self.ip_configs.values()

        def may_be_assigned(address: str) -> bool:
            return any(config.accept_ra or config.dhcp6 if ":" in address else config.dhcp for config in configs)

        owners: dict[str, str] = {}
        for name, config in self.ip_configs.items():
            for address in config.addresses:
                if (owner := owners.setdefault(address.partition("/")[0], name)) != name:
                    host.obstacles.append(f"both {owner} and {name} would have {address}: set addresses to [] on one device")
        address = host.survey["ssh_address"]
        if host.ssh_device() in known and address not in owners and not may_be_assigned(address):
            host.obstacles.append(
                f"the host would lose {address}, to which Ansible connects. The option addresses replaces all IPv4 and IPv6 "
                f"addresses, so list each one that must stay. The files of {host.ssh_device()} now amount to "
                + address_options(host.ip_config(host.ssh_device()))
            )
        if any(device.gateway == () for device in self.devices.values()):
            return
        routed = {family(route.to) for config in configs for route in config.routes if route.is_default}
        # The inventory can give up IPv6 by listing no such address.
        unrouted = {4, *map(family, owners)} - routed
        for route in host.default_routes():
            gateway, is_ours = route["gateway"], route.get("protocol", "boot") in ("boot", "static", "dhcp")
            if is_ours and route["dev"] in known and family(gateway) in unrouted and not may_be_assigned(gateway):
                host.obstacles.append(f"the host would lose its default route: set gateway to {gateway}, or to []")


def _sorted_with_nics(entries: list[Device]) -> dict[str, Device]:
    by_name: dict[str, Device] = {}
    for entry in entries:
        if by_name.setdefault(entry.name, entry) is not entry:
            raise Refusal(f"{entry.name} is listed twice: remove one entry")
    try:
        order = list(TopologicalSorter({name: by_name[name].lower for name in sorted(by_name)}).static_order())
    except CycleError as error:
        raise Refusal(f"{error.args[1][0]} is built on itself: correct its ports or its parent") from error
    return {name: by_name.get(name, Device(name)) for name in order}
