"""Checks the static addresses of a VM against the cluster, and warns about surprises. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_interface

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import BUILT_IN_NETWORKS, NicSpec, VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.vm.addresses import overlay_subnet
from blixard.state.vm.static_addresses import find_duplicate, is_same_segment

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
        message = f"{ip} is in use by {_describe(state, other)}: {advice}"
        raise BlixardError(Code.ALREADY_EXISTS, message, field=field)


def _describe(state: ClusterState, vm: VmRecord) -> str:
    # `state.vm` returns None for another tenant's VM, whose name must not be revealed.
    return f"VM {vm.name}" if state.vm(vm.name) else "another VM"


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


def change_warnings(state: ClusterState, old: VmSpec | None, new: VmSpec) -> Iterator[str]:
    """Yield the warnings for a change, or for a new VM if `old` is None."""
    if old is not None and (old.nics, old.dns_servers) == (new.nics, new.dns_servers):
        return
    if new.nics and all(nic.static_addresses for nic in new.nics) and not new.dns_servers:
        yield f"{new.name} has only static addresses, and resolves no names without DNS servers"
    yield from _new_address_warnings(state, old or VmSpec(), new)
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


def _new_address_warnings(state: ClusterState, old: VmSpec, new: VmSpec) -> Iterator[str]:
    known = {(nic.network, text) for nic in old.nics for text in nic.static_addresses or ()}
    for nic in new.nics:
        for text in nic.static_addresses or ():
            if (nic.network, text) in known:
                continue
            address = ip_interface(text)
            if address.network.prefixlen < _SHORTEST_USUAL_PREFIX[address.version]:
                yield f"{text} makes all of {address.network} local: check the prefix length"
            if conflict := _find_conflict(state, old.name, nic.network, str(address.ip)):
                yield conflict


def _find_conflict(state: ClusterState, name: str, network: str, ip: str) -> str:
    """Describe a use of `ip` that `check_nic` allows, by a VM other than `name`; '' if none."""
    for vm in state.vms.values():
        is_reported = ip in vm.report.addresses and ip not in vm.spec.static_ips
        for nic in vm.spec.nics:
            is_used = is_reported or ip in (nic.gateways or ())
            if is_used and vm.name != name and is_same_segment(state, network, nic.network):
                user = _describe(state, vm)
                if not is_reported:
                    return f"{ip} is the gateway of {user}: only a router should have this address"
                remedy = "restart that VM first" if vm.reboot_required else "choose another address"
                return f"{user} still uses {ip}, so connections can reach the wrong guest: {remedy}"
    return ""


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
    if original.static_ips and copy.nics and not copy.static_ips:
        yield (
            f"{copy.name} uses DHCP, because the static addresses of {original.name} are not copied"
        )
