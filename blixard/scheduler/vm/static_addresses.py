"""Checks the static addresses of a VM against the cluster, and warns about surprises. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_interface

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.vm import BUILT_IN_NETWORKS, NicSpec, VmSpec
from blixard.scheduler.vm.address_conflicts import describe_vm, network_config_addresses
from blixard.state.cluster import ClusterState
from blixard.state.vm.addresses import overlay_subnet
from blixard.state.vm.static_addresses import find_duplicate

_SHORTEST_USUAL_PREFIX = {4: 8, 6: 32}
"""By IP version. A shorter prefix length has probably lost a digit."""


def check_nic(
    state: ClusterState,
    uuid: str,
    nic: NicSpec,
    field: str = "",
    advice: str = "choose another address",
) -> None:
    """Raise BlixardError unless the VM `uuid` can have the interface's static addresses."""
    if not nic.static_addresses:
        return
    if nic.network in BUILT_IN_NETWORKS or overlay_subnet(state, nic.network):
        raise invalid(
            field,
            f"network {nic.network} provides its addresses by DHCP: use a bridge or a VLAN, or on "
            "nat and VXLAN give one address without a prefix length and a gateway",
        )
    if duplicate := find_duplicate(state, uuid, nic):
        ip, other = duplicate
        message = f"{ip} is in use by {describe_vm(state, other)}: {advice}"
        raise BlixardError(Code.ALREADY_EXISTS, message, field=field)


def check_no_network_config(spec: VmSpec) -> None:
    """Refuse static addresses that the VM's own network-config would override."""
    if spec.network_config and spec.static_ips:
        raise invalid(
            "spec.nics",
            "a VM cannot have both static addresses and a network-config: to replace the "
            "network-config, add --no-network-config to 'blixard vm update', or "
            "network_config='' to the task",
        )


def check_network_config_change(spec: VmSpec) -> None:
    """Refuse any change of a VM's network-config, except its replacement with static addresses."""
    if spec.network_config or not spec.static_ips:
        reason = (
            "cannot be changed on an existing VM: replace it with static addresses, or delete "
            f"{spec.name} and create it again"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.network_config")


def change_warnings(old: VmSpec | None, new: VmSpec) -> Iterator[str]:
    """Yield the warnings for a change, or for a new VM if `old` is None."""
    if old is not None and (old.nics, old.dns_servers) == (new.nics, new.dns_servers):
        return
    if new.nics and all(nic.static_addresses for nic in new.nics) and not new.dns_servers:
        yield f"{new.name} has only static addresses, and resolves no names without DNS servers"
    yield from _new_address_warnings(old or VmSpec(), new)
    if old is None:
        return
    yield from _lost_gateway_warnings(old, new)
    with_dhcp = {nic.mac for nic in new.nics if not nic.static_addresses}
    for nic in old.nics:
        if nic.static_addresses and nic.mac in with_dhcp:
            yield (
                f"{new.name} gives up {', '.join(nic.static_ips)}, and uses DHCP from its next "
                "start: to keep a static address, list it with its interface"
            )


def _new_address_warnings(old: VmSpec, new: VmSpec) -> Iterator[str]:
    known = {(nic.network, text) for nic in old.nics for text in nic.static_addresses or ()}
    for nic in new.nics:
        for text in nic.static_addresses or ():
            if (nic.network, text) in known:
                continue
            address = ip_interface(text)
            if address.network.prefixlen < _SHORTEST_USUAL_PREFIX[address.version]:
                yield f"{text} makes all of {address.network} local: check the prefix length"


def _lost_gateway_warnings(old: VmSpec, new: VmSpec) -> Iterator[str]:
    former = {nic.mac: nic.gateways for nic in old.nics}
    for nic in new.nics:
        unrouted = {ip_interface(ip).version for ip in nic.static_ips}
        unrouted -= {ip_interface(ip).version for ip in nic.gateways or ()}
        for gateway in former.get(nic.mac) or ():
            if ip_interface(gateway).version in unrouted:
                yield (
                    f"{new.name} loses the gateway {gateway} at its next start: to keep a gateway, "
                    "list it with its interface"
                )


def copy_warnings(original: VmSpec, copy: VmSpec) -> Iterator[str]:
    """Yield a warning if a copy has none of the static addresses that its source needs."""
    had_addresses = original.static_ips or network_config_addresses(original)
    if had_addresses and copy.nics and not (copy.static_ips or copy.network_config):
        yield (
            f"{copy.name} uses DHCP, because the static addresses of {original.name} are not copied"
        )
