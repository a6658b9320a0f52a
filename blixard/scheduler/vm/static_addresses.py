"""Checks the static addresses of a VM against the cluster, and warns about surprises. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.vm import BUILT_IN_NETWORKS, NicSpec, VmSpec
from blixard.state.cluster import ClusterState
from blixard.state.vm.addresses import overlay_subnet
from blixard.state.vm.static_addresses import find_duplicate


def check_nic(state: ClusterState, uuid: str, nic: NicSpec, field: str = "") -> None:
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
        # `state.vm` returns None for another tenant's VM, whose name must not be revealed.
        owner = f"VM {other.name}" if state.vm(other.name) else "another VM"
        message = f"{ip} is in use by {owner}: choose another address"
        raise BlixardError(Code.ALREADY_EXISTS, message, field=field)


def check_no_network_config(spec: VmSpec) -> None:
    """Refuse static addresses that the VM's own network-config would override."""
    if spec.network_config and spec.static_ips:
        raise invalid("spec.nics", "a VM cannot have both static addresses and a network-config")


def change_warnings(old: VmSpec | None, new: VmSpec) -> Iterator[str]:
    """Yield the warnings for a change, or for a new VM if `old` is None."""
    if old is not None and (old.nics, old.dns_servers) == (new.nics, new.dns_servers):
        return
    if new.nics and all(nic.static_addresses for nic in new.nics) and not new.dns_servers:
        yield f"{new.name} has only static addresses, and resolves no names without DNS servers"
    if old is None:
        return
    if new.static_ips and not old.static_ips:
        yield (
            f"if {new.name} has already booted without a static address, cloud-init applies the "
            "address only at the second start from now: restart the VM, wait for cloud-init, and "
            "restart the VM again"
        )
    with_dhcp = {nic.mac for nic in new.nics if not nic.static_addresses}
    for nic in old.nics:
        if nic.static_addresses and nic.mac in with_dhcp:
            yield (
                f"{new.name} gives up {', '.join(nic.static_ips)}, and uses DHCP from its next "
                "start: to keep a static address, list it with its interface"
            )


def copy_warnings(original: VmSpec, copy: VmSpec) -> Iterator[str]:
    """Yield a warning if a clone has none of the static addresses that its source needs."""
    if original.static_ips and copy.nics and not copy.static_ips:
        yield (
            f"{copy.name} uses DHCP, because the static addresses of {original.name} are not copied"
        )
