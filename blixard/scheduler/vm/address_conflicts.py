"""Refuses an address that another VM has in its settings, in its guest or as its gateway. Pure.

The state machine keeps the static addresses of interfaces unique. The checks here also read
network-configs and reports, and a VM can opt out of them with `allow_duplicate_addresses`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NoReturn

from blixard.cloud_init import network
from blixard.model.errors import BlixardError, Code
from blixard.model.isolation import has_address_filter
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NAT_NETWORK, USER_NETWORK, Power, VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.vm.static_addresses import is_same_segment

_Claims = dict[str, set[str]]
"""The networks on which a VM has each of its addresses."""

_OPT_OUT = "or set allow_duplicate_addresses"


def network_config_addresses(spec: VmSpec) -> frozenset[str]:
    """Return the addresses in a VM's network-config, if the VM is on a network with other VMs."""
    if not (spec.network_config and _shared_networks(spec)):
        return frozenset()
    return network.static_addresses(spec.network_config)


def check_new_addresses(state: ClusterState, vm: VmRecord, old: VmSpec | None) -> None:
    """Refuse each address that the VM gains and that another VM uses."""
    _check_new_gateways(state, vm, old)
    known = {} if old is None else _claims(old)
    claims = {
        ip: new
        for ip, networks in _claims(vm.spec).items()
        if (new := networks - known.get(ip, set()))
    }
    if not claims or vm.spec.allow_duplicate_addresses:
        return
    for other in _others(state, vm):
        if ip := _first_shared(state, vm, claims, other, _configured(other.spec, claims)):
            name = describe_vm(state, other)
            _refuse(vm, f"{ip} is in use by {name}: choose another address, {_OPT_OUT}")
        if ip := _first_shared(state, vm, claims, other, _reported(other, claims)):
            name = describe_vm(state, other)
            remedy = "restart that VM first" if other.reboot_required else "choose another address"
            _refuse(vm, f"the guest of {name} still uses {ip}: {remedy}, {_OPT_OUT}")
        if ip := _first_shared(state, vm, claims, other, _gateways(other.spec)):
            name = describe_vm(state, other)
            _refuse(vm, f"{ip} is the gateway of {name}: choose another address, {_OPT_OUT}")


def _check_new_gateways(state: ClusterState, vm: VmRecord, old: VmSpec | None) -> None:
    """Refuse a gateway whose address a VM has that its address filter would then disconnect."""
    gateways: _Claims = {}
    for ip, name in _gateways(vm.spec) - (set() if old is None else _gateways(old)):
        gateways.setdefault(ip, set()).add(name)
    if not gateways or vm.spec.allow_duplicate_addresses:
        return
    for other in _others(state, vm):
        if not has_address_filter(other.spec, other.owner):
            continue
        used = _configured(other.spec, gateways) + _reported(other, gateways)
        if ip := _first_shared(state, vm, gateways, other, used):
            _refuse(
                vm,
                f"{ip} is in use by {describe_vm(state, other)}, which may not be a gateway: "
                "choose another gateway, or set allow_duplicate_addresses on that VM",
            )


def _gateways(spec: VmSpec) -> set[tuple[str, str]]:
    return {(ip, nic.network) for nic in spec.nics for ip in nic.gateways or ()}


def check_start(state: ClusterState, vm: VmRecord) -> None:
    """Refuse to start a VM while another VM runs with one of its addresses.

    Stopped duplicates come from earlier versions, imports and undeletes.
    """
    if vm.spec.allow_duplicate_addresses or not (claims := _claims(vm.spec)):
        return
    for other in _others(state, vm):
        if other.power is Power.STOPPED or other.spec.allow_duplicate_addresses:
            continue
        if ip := _first_shared(state, vm, claims, other, _configured(other.spec, claims)):
            _refuse(
                vm,
                f"{describe_vm(state, other)} is running with {ip}, which is also an address of "
                f"{vm.name}: stop that VM, give {vm.name} another address, {_OPT_OUT}",
            )


def check_revert(state: ClusterState, vm: VmRecord, snapshot: str) -> None:
    """Refuse to resume a snapshot's guest if another VM has got one of its addresses since."""
    former = set(vm.snapshot_scope(snapshot).addresses or ()) - _claims(vm.spec).keys()
    claims = dict.fromkeys(former, _shared_networks(vm.spec))
    if not claims or vm.spec.allow_duplicate_addresses:
        return
    for other in _others(state, vm):
        if ip := _first_shared(state, vm, claims, other, _configured(other.spec, claims)):
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"the guest in snapshot {snapshot} has the address {ip}, which is now in use by "
                f"{describe_vm(state, other)}: revert with power stopped, and then start {vm.name} "
                "with its current addresses",
                field="power",
            )


def describe_vm(state: ClusterState, vm: VmRecord) -> str:
    """Name a VM in a message, unless it belongs to a tenant that the caller cannot see."""
    return f"VM {vm.name}" if state.vm(vm.name) else "another VM"


def _claims(spec: VmSpec) -> _Claims:
    claims = {ip: _shared_networks(spec) for ip in network_config_addresses(spec)}
    for nic in spec.nics:
        for ip in nic.static_ips:
            claims.setdefault(ip, set()).add(nic.network)
    return claims


def _shared_networks(spec: VmSpec) -> set[str]:
    return {nic.network for nic in spec.nics} - {USER_NETWORK}


def _others(state: ClusterState, vm: VmRecord) -> Iterator[VmRecord]:
    return (other for other in state.vms.values() if other.uuid != vm.uuid)


def _configured(spec: VmSpec, wanted: _Claims) -> list[tuple[str, str]]:
    """Return a VM's addresses with their networks. Those not in `wanted` may be omitted."""
    found = [(ip, nic.network) for nic in spec.nics for ip in nic.static_ips]
    # Parsing the network-config of every VM would hold the event loop for seconds.
    if spec.network_config and not network.mentioned_addresses(spec.network_config).isdisjoint(
        wanted
    ):
        networks = _shared_networks(spec)
        found += [(ip, name) for ip in network_config_addresses(spec) for name in networks]
    return found


def _reported(vm: VmRecord, wanted: _Claims) -> list[tuple[str, str]]:
    addresses = (ip for ip in vm.report.addresses if ip in wanted)
    return [(ip, name) for ip in addresses for name in _shared_networks(vm.spec)]


def _first_shared(
    state: ClusterState,
    vm: VmRecord,
    claims: _Claims,
    other: VmRecord,
    used: Collection[tuple[str, str]],
) -> str:
    """Return the lowest address that `vm` claims on a segment on which `other` uses it, or ''."""
    shared = (
        ip
        for ip, theirs in used
        for ours in claims.get(ip, ())
        # Each node has a separate NAT network.
        if is_same_segment(state, ours, theirs) and (ours != NAT_NETWORK or vm.node == other.node)
    )
    return min(shared, default="")


def _refuse(vm: VmRecord, message: str) -> NoReturn:
    field = "spec.network_config" if vm.spec.network_config else "spec.nics"
    raise BlixardError(Code.ALREADY_EXISTS, message, field=field)
