# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Lists the differences that the inventory asks for. The host rolls back any other difference.

The differences are shell patterns for the descriptions in the role's file blixard_host_network_state.py.
"""

from __future__ import annotations

from collections.abc import Iterator

from ansible_collections.blixard.core.plugins.plugin_utils._host_network_host import NO_AUTOCONF, Host
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_layout import Layout
from ansible_collections.blixard.core.plugins.plugin_utils._host_network_model import IpConfig, family

_AUTOCONFIGURED, _ADVERTISED = "IPv6 address from *", "IPv6 route to * via fe80:*"


def requested_differences(host: Host, layout: Layout, old: dict[str, IpConfig], new: dict[str, IpConfig]) -> dict:
    """`old` and `new` are the devices' configurations, including what the inventory passes through."""
    before = {(layout.top(name), *effect) for name, config in old.items() for effect in _effects(config)}
    after = {(name, *effect) for name, config in new.items() for effect in _effects(config)}
    may_lose = {pattern for _name, pattern, _cause in before - after}
    may_gain = {pattern for _name, pattern, _cause in after - before}
    # A new route can take precedence over an existing route to the same destination.
    may_lose |= {f"preference for the {pattern.partition(' via ')[0]}*" for pattern in may_gain if " route " in pattern}
    # The role repairs a device that lacks a part of its configuration.
    may_gain |= {pattern for name, pattern, _cause in after if name in host.managed}
    # ifupdown ignores the DNS options of a stanza unless a hook passes them on.
    may_gain |= {pattern for _name, pattern, _cause in after if pattern.startswith("DNS") and "*" not in pattern}
    if any(device.dns is not None for device in layout.devices.values()):
        may_lose.add("DNS server *")
    for name, config in old.items():
        # The kernel keeps what it has learned before ifupdown turned the learning off, but only until it expires.
        if name in host.links and host.kernel_handles_ra(name):
            learned = [route for route in host.survey["routes"] if (route.get("dev"), route.get("protocol")) == (name, "ra")]
            if learned and not config.accept_ra:
                may_lose.add(_ADVERTISED)
            is_autoconfigured = 6 in map(family, set(host.addresses(name)) - set(host.addresses(name, static=True)))
            if is_autoconfigured and (not config.accept_ra or NO_AUTOCONF in config.settings):
                may_lose.add(_AUTOCONFIGURED)
    return {"may_lose": sorted(may_lose), "may_gain": sorted(may_gain)}


def removals(old: dict[str, IpConfig], new: dict[str, IpConfig]) -> list[str]:
    """Describe for the operator the configured addresses and routes that no device has after the change."""

    def describe(configs: dict[str, IpConfig]) -> Iterator[str]:
        for config in configs.values():
            yield from (f"the address {address}" for address in config.addresses)
            yield from (f"the {route}" for route in config.routes)
            if config.dhcp:
                yield "the DHCP lease"

    return sorted(set(describe(old)) - set(describe(new)))


def _effects(config: IpConfig) -> Iterator[tuple[str, object]]:
    """Yield a pattern for everything that a configuration gives the host, with the settings that determine it."""

    def settings(*sections: str) -> frozenset:
        return frozenset(setting for setting in config.settings if setting.section in sections)

    for address in config.addresses:
        yield f"IPv{family(address)} address {address}", None
    for route in config.routes:
        yield f"IPv{family(route.to)} route to {route.to} via {route.via or 'the link'} in table *", route.options
    for name, options in config.sections:
        if name == "Route":
            yield "IPv? route *", options
    for server in config.dns:
        yield f"DNS server {server.partition('#')[0]}", None
    for domain in config.domains:
        yield f"DNS domain {domain.rstrip('.').lower()}", None
    if config.link_local:
        yield "IPv6 address on the link", None
    if config.dhcp:
        for pattern in ("IPv4 address *", "IPv4 route *", "DNS *"):
            yield pattern, (4, settings("DHCPv4"))
    if config.accept_ra or config.dhcp6:
        for pattern in (_AUTOCONFIGURED, _ADVERTISED, "DNS server *:*", "DNS domain *"):
            yield pattern, (config.accept_ra, config.dhcp6, settings("DHCPv6", "IPv6AcceptRA"))
