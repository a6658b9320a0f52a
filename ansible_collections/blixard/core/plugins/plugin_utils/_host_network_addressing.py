# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Applies the IP options of an inventory entry to the configuration that the device inherits."""

from __future__ import annotations

from dataclasses import replace

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import (
    DHCP_SETTINGS,
    Device,
    IpConfig,
    Refusal,
    Route,
    family,
)


def with_options(inherited: IpConfig, device: Device) -> IpConfig:
    config = inherited
    if device.addresses is not None or device.dhcp:
        config = replace(config, addresses=device.addresses or (), dhcp=bool(device.dhcp))
    elif device.dhcp is not None:
        config = replace(config, dhcp=False)
    if device.addresses == () and not device.dhcp:
        config = replace(config, dhcp6=False)
    if config.dhcp and not inherited.dhcp:
        config = replace(config, settings=(*DHCP_SETTINGS, *config.settings))
    config = _with_ipv6_options(replace(config, routes=_routes(inherited, config, device)), inherited, device)
    if not config.has_address:
        if device.gateway or device.routes or device.dns or device.accept_ra:
            raise Refusal(f"{device.name} has IP settings but no address: set addresses or dhcp")
        return IpConfig()
    return config if device.dns is None else replace(config, dns=device.dns)


def _routes(inherited: IpConfig, config: IpConfig, device: Device) -> tuple[Route, ...]:
    listed = [*(device.gateway or ()), *(device.routes or ())]
    # A gateway stays unless the inventory names another of its family, or removes that family's addresses.
    replaced = {family(route.to) for route in device.gateway or ()}
    replaced |= set(map(family, inherited.addresses)) - set(map(family, config.addresses))
    if device.gateway is None and config.addresses:
        replaced.discard(6)  # an IPv6 gateway also serves link-local and autoconfigured addresses

    def stays(route: Route) -> bool:
        if route.table:  # the options cannot list such a route
            return device.routes != ()
        if any(route.path == other.path for other in listed):
            return True  # with its metric
        if route.is_default:
            return device.gateway != () and family(route.to) not in replaced
        return device.routes is None

    kept = set(filter(stays, inherited.routes))
    paths = {route.path for route in kept if not route.table}
    return tuple(sorted(kept.union(route for route in listed if route.path not in paths)))


def _with_ipv6_options(config: IpConfig, inherited: IpConfig, device: Device) -> IpConfig:
    listed = {address for address in device.addresses or () if family(address) == 6}
    if device.ipv6 is False:
        if listed or device.accept_ra or any(family(route.to) == 6 for route in (device.gateway or ()) + (device.routes or ())):
            raise Refusal(f"{device.name} has IPv6 settings, but ipv6 is false: remove the settings or the option")
        addresses = tuple(address for address in config.addresses if family(address) == 4)
        routes = tuple(route for route in config.routes if family(route.to) == 4)
        return replace(config, addresses=addresses, routes=routes, link_local=False, accept_ra=False, dhcp6=False)
    if device.ipv6 or device.accept_ra or listed - set(inherited.addresses):
        config = replace(config, link_local=True)
    return config if device.accept_ra is None else replace(config, accept_ra=device.accept_ra)
