# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Interprets a host's current network, as reported by survey.py of the role host_network."""

from __future__ import annotations

from ipaddress import ip_network

from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_ifupdown as ifupdown
from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_networkd as networkd
from ansible_collections.blixard.core.plugins.plugin_utils import _host_network_networkd_reader as reader
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    Conversion,
    IpConfig,
    Refusal,
    Route,
    Setting,
    family,
    format_value,
)

NO_AUTOCONF = Setting("IPv6AcceptRA", "UseAutonomousPrefix", "no")
# Unlike networkd, the kernel neither starts DHCPv6 nor learns DNS servers when a router advertises them.
_LIKE_THE_KERNEL = (Setting("IPv6AcceptRA", "DHCPv6Client", "no"), Setting("IPv6AcceptRA", "UseDNS", "no"))
_PRIVACY_EXTENSIONS = {1: "prefer-public", 2: "yes"}


def _is_dynamic(address: dict) -> bool:
    # If a router advertises a prefix without an end, only these two flags mark the autoconfigured address.
    return bool(address.get("dynamic") or (address.get("mngtmpaddr") and address.get("noprefixroute")))


def address_options(config: IpConfig, *further: str) -> str:
    """Return the inventory's options for a configuration with further addresses. A partial list would remove the rest."""
    addresses = ", ".join(f"'{address}'" for address in dict.fromkeys((*config.addresses, *further)))
    return f"`addresses: [{addresses}]{', dhcp: true' if config.dhcp else ''}`"


class Host:
    def __init__(self, survey: dict) -> None:
        self.survey = survey
        self.links = {link["ifname"]: link for link in survey["links"]}
        self.files = {**survey["ifupdown_files"], **survey["files"]}
        self.stanzas = ifupdown.parse(survey["ifupdown_files"])
        self.own_files = [path for path in self.files if path.startswith(networkd.PREFIX)]
        self.managed = {path.removeprefix(networkd.PREFIX).rpartition(".")[0] for path in self.own_files}
        self.obstacles = ifupdown.indirect_names(self.stanzas)
        """Everything found so far that prevents the change. Planning continues, so that one refusal lists it all."""
        self._conversions: dict[str, Conversion] = {}

    def type(self, name: str) -> str:
        """Return a device's kind, "nic" for a network card, or "" if the device does not exist."""
        link = self.links.get(name, {})
        kind = link.get("linkinfo", {}).get("info_kind", link.get("link_type", ""))
        is_container_nic = kind == "veth" and "link_netnsid" in link
        return "nic" if kind == "ether" or is_container_nic else kind

    def settings(self, name: str) -> dict:
        return self.links.get(name, {}).get("linkinfo", {}).get("info_data", {})

    def mac(self, name: str) -> str:
        """Return a device's own MAC address, even if a bond has replaced the address."""
        link = self.links[name]
        return link.get("linkinfo", {}).get("info_slave_data", {}).get("perm_hwaddr", link["address"])

    def permanent_mac(self, name: str) -> str:
        """Return the address in a NIC's hardware, or "" if no such address identifies the NIC."""
        macs = {nic: link.get("permaddr", self.mac(nic)) for nic, link in self.links.items() if self.type(nic) == "nic"}
        return macs[name] if list(macs.values()).count(macs.get(name)) == 1 else ""

    def ports(self, name: str) -> list[str]:
        return [port for port, link in self.links.items() if link.get("master") == name]

    def addresses(self, name: str, *, static: bool = False) -> list[str]:
        return [
            f"{entry['local']}/{entry['prefixlen']}"
            for entry in self.links.get(name, {}).get("addr_info", ())
            if entry["scope"] == "global" and not (static and _is_dynamic(entry))
        ]

    def ssh_device(self) -> str:
        """Return the device that has the address to which Ansible is connected, or ""."""
        prefix = self.survey["ssh_address"] + "/"
        return next((name for name in self.links if any(a.startswith(prefix) for a in self.addresses(name))), "")

    def default_routes(self) -> list[dict]:
        routes = [route for route in self.survey["routes"] if "table" not in route]
        return [route for route in routes if route["dst"] == "default" and "gateway" in route]

    def dhcp_client(self, name: str) -> dict:
        return self.survey["dhcp_clients"].get(name, {})

    def uses_ipv6(self) -> bool:
        """Return whether IPv6 is on for any device on which the host has an address."""
        links = [link for name, link in self.links.items() if self.addresses(name)]
        return any(family(entry["local"]) == 6 for link in links for entry in link["addr_info"])

    def kernel_handles_ra(self, name: str) -> bool:
        return not self._path(name, "network") and not self.dhcp_client(name).get("handles_ra")

    def primary_nic(self, named_ports: set[str]) -> str:
        """Return the NIC for which "primary" stands. `named_ports` are the inventory's other ports."""
        for name in (self.ssh_device(), *(route["dev"] for route in self.default_routes())):
            nics = self._nics_below(name)
            # The MAC address alone cannot decide, because a bridge can have a generated address.
            if len(nics) > 1:
                nics = [nic for nic in nics if nic not in named_ports]
            if len(nics) > 1:
                nics = [nic for nic in nics if self.mac(nic) == self.links[name]["address"]]
            if len(nics) == 1:
                return nics[0]
        raise Refusal("no single NIC carries the SSH connection or the default route: replace primary with a name")

    def primary_bond(self) -> str:
        """Return the bond that carries the SSH connection, or else the default route, or ""."""
        for name in (self.ssh_device(), *(route["dev"] for route in self.default_routes())):
            if nics := self._nics_below(name):
                masters = {self.links[nic].get("master", "") for nic in nics}
                master = masters.pop()
                return master if not masters and self.type(master) == "bond" else ""
        return ""

    def bond_entry(self, name: str) -> str:
        """Return the inventory's entry for an existing bond."""
        mode = self.settings(name).get("mode", "balance-rr")
        return f"`{{name: {name}, type: bond, ports: [{', '.join(self.ports(name))}], mode: {mode}}}`"

    def _nics_below(self, name: str) -> list[str]:
        if self.type(name) == "nic":
            return [name]
        lower = [self.links[name].get("link", "")] if self.type(name) == "vlan" else self.ports(name)
        return [nic for device in lower for nic in self._nics_below(device)]

    def ip_config(self, name: str) -> IpConfig:
        """Return what the host's files configure on a device, without what the inventory has passed through."""
        config = self.conversion(name).ip
        return config if config.has_address else IpConfig()

    def conversion(self, name: str) -> Conversion:
        if name not in self._conversions:
            self._conversions[name] = self._convert(name)
            self.obstacles += self._conversions[name].obstacles
        return self._conversions[name]

    def _path(self, name: str, file: str) -> str:
        """Return the path of the device's network, netdev or link file, or ""."""
        own = f"{networkd.PREFIX}{name}.{file}"
        return own if own in self.files else self.survey.get(f"{file}_files", {}).get(name, "")

    def _read(self, name: str, file: str) -> str:
        path = self._path(name, file)
        # The drop-ins of the role's own netdev and link files stay in effect.
        if path in self.survey["files_with_drop_ins"] and (file == "network" or path not in self.own_files):
            self.obstacles.append(f"{path} has drop-in files, which the role does not read: merge or remove them")
        if file == "link" and "[SR-IOV]" in self.files.get(path, ""):
            self.obstacles.append(f"{path}: the role cannot carry [SR-IOV] over: use blixard_virtual_functions instead")
        return self.files.get(path, "").partition(networkd.PASSED_THROUGH)[0]

    def _convert(self, name: str) -> Conversion:
        stanzas = [stanza for stanza in self.stanzas if stanza.device == name]
        path, sysctls = self._path(name, "network"), self.links.get(name, {}).get("ipv6_sysctls", {})
        if path and stanzas:
            self.obstacles.append(f"both {path} and {stanzas[0].path} configure {name}: remove {name} from one file")
        if path:
            result = reader.convert(name, path, self._read(name, "network"))
        else:
            result = ifupdown.convert(stanzas)
            self._add_ipv6_behavior(result, name, ifupdown.ipv6_sysctls(stanzas) | sysctls)
            # networkd's own metric could make the default route of another NIC win.
            metrics = [r.get("metric", 0) for r in self.default_routes() if (r["dev"], family(r["gateway"])) == (name, 4)]
            if result.ip.dhcp and metrics:
                result.add("settings", Setting("DHCPv4", "RouteMetric", str(metrics[0])))
        if sysctls.get("disable_ipv6"):
            result.update(link_local=False, accept_ra=False, dhcp6=False)
        if result.ip.dhcp and name not in self.managed:
            result.update(client_id=self.dhcp_client(name).get("id", ""))
        for file in ("netdev", "link"):
            result.device_settings[:0] = [(name, setting) for setting in reader.device_settings(file, self._read(name, file))]
        return result

    def _add_ipv6_behavior(self, result: Conversion, name: str, sysctls: dict[str, int]) -> None:
        """Translate the sysctls of a device of ifupdown, which networkd would ignore or overwrite."""
        if not self.kernel_handles_ra(name):
            result.update(link_local=True, accept_ra=True)
            return
        # A host that forwards packets accepts advertisements only with the value 2.
        accept_ra = sysctls["accept_ra"] > bool(sysctls.get("forwarding"))
        has_link_local = any(entry["local"].startswith("fe80:") for entry in self.links.get(name, {}).get("addr_info", ()))
        link_local = has_link_local or sysctls.get("addr_gen_mode") != 1
        result.update(link_local=link_local, accept_ra=accept_ra and link_local)
        if result.ip.accept_ra:
            result.add("settings", *_LIKE_THE_KERNEL, *([] if sysctls["autoconf"] else [NO_AUTOCONF]))
        if privacy := _PRIVACY_EXTENSIONS.get(sysctls.get("use_tempaddr")):
            result.add("settings", Setting("Network", "IPv6PrivacyExtensions", privacy))

    def check_supported(self) -> None:
        survey = self.survey
        if survey["networkd"]["UnitFileState"] not in ("enabled", "enabled-runtime", "disabled"):
            self.obstacles.append("systemd-networkd is masked or missing: unmask or install it")
        if not self.managed and survey["networkd"]["ActiveState"] != "active":
            self.obstacles += [f"starting systemd-networkd would activate {path}: remove that file" for path in survey["networkd_paths"]]
        # In these two cases, the files do not describe the host, so further findings would mislead.
        if survey["is_busy"]:
            raise Refusal(
                "an earlier change is not finished: wait for its rollback, and see `journalctl -t blixard-host-network`"
            )
        if survey["other_managers"]:
            raise Refusal(f"{survey['other_managers'][0]} manages this host's network: create the devices with that tool")

    def endless_lease(self, name: str) -> list[str]:
        """Return the address of a DHCP lease without an end, which looks like a static address."""
        config, static = self.ip_config(name), self.addresses(name, static=True)
        candidates = [address for address in self.addresses(name) if family(address) == 4 and address not in config.addresses]
        return candidates[:1] if config.dhcp and set(candidates) <= set(static) else []

    def check_active(self, name: str) -> None:
        """Refuse a device whose files differ from its state."""
        config = self.ip_config(name)
        for address in config.addresses if name not in self.managed else ():
            if address not in self.addresses(name):
                self.obstacles.append(f"the address {address} of {name} is configured but not active: activate or remove it")
        if self.dhcp_client(name).get("pids") and not config.dhcp:
            self.obstacles.append(f"a DHCP client runs on {name}, but no configuration file starts it: stop the client")

    def check_explained(self, name: str, configs: list[IpConfig], successor: str, planned: IpConfig) -> None:
        """Refuse addresses and static routes that neither a file nor the inventory has.

        The program or hook that has added them would not follow them to another device.
        `planned` is the configuration of `successor`, the device that takes over from `name`.
        """

        def refuse(subject: str, remedy: str) -> None:
            self.obstacles.append(
                f"{name} has {subject}, which is in no configuration file, or in a line that the role cannot convert: "
                f"{remedy} of {successor}, or remove it and point the program that adds it to the new device"
            )

        known = {address for config in configs for address in config.addresses}.union(self.endless_lease(name))
        unknown = [address for address in self.addresses(name, static=True) if address not in known]
        for address in unknown:
            refuse(f"the address {address}", f"set {address_options(planned, *unknown)} in the entry")
        # The routes of dhclient look like routes that were added manually. The host's comparison covers them.
        if self.ip_config(name).dhcp:
            return
        paths = {route.path for config in configs for route in config.routes}
        for route in self.survey["routes"]:
            if route.get("dev") != name or route.get("protocol", "boot") not in ("boot", "static"):
                continue
            if route["dst"] != "default" and ip_network(route["dst"]).is_link_local:
                continue
            found = Route.parse(route["dst"], route.get("gateway", ""))
            if found.path not in paths:
                # Unlike the option routes, a passed-through section leaves the other routes in place.
                section = {"Destination": found.to, "Gateway": found.via, "Table": route.get("table"), "Metric": route.get("metric")}
                section["GatewayOnLink"] = "onlink" in route.get("flags", ())
                text = ", ".join(f"{key}: '{format_value(value)}'" for key, value in section.items() if value)
                refuse(f"a route to {route['dst']}", f"add `{{{text}}}` to the option networkd.network.Route")
