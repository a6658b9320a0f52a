"""Chooses the addresses that a running guest is reported with, and their order. Pure.

The inventory connects to the first address, so that address must be reachable and stay the VM's.
"""

from __future__ import annotations

from itertools import takewhile

from blixard.hypervisor.contract.backend import Observation
from blixard.hypervisor.contract.network import USER_NETWORK_ADDRESS
from blixard.hypervisor.networks.agent_addresses import ADDRESSES_MAX
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import USER_NETWORK


def reported_addresses(vm: VmRecord, observed: Observation, boot_revision: int) -> tuple[str, ...]:
    """Return the addresses of a guest that has started with the definition `boot_revision`."""
    static = () if vm.spec.network_config or vm.first_static_address else vm.spec.static_ips
    nics = [nic for nic in vm.spec.nics if nic.network != USER_NETWORK]
    addresses = observed.addresses
    if not (observed.agent_connected and addresses):
        earlier = vm.report.addresses
        # A changed static address takes effect only at the next start.
        is_outdated = static and earlier and boot_revision < vm.needs_boot_of
        known = (*(earlier if is_outdated else static), *addresses)
        # The host cannot tell a guest's own address from a floating address, which appears later.
        oldest_first = dict.fromkeys((*(ip for ip in earlier if ip in known), *known))
        assigned = {nic.address for nic in nics}
        addresses = tuple(sorted(oldest_first, key=lambda ip: ip in assigned))
    # An address on nat or VXLAN must not displace that of an earlier interface on the LAN.
    preferred = [*static, *takewhile(bool, (nic.address or "" for nic in nics))]
    has_user_nic = len(nics) < len(vm.spec.nics)

    def rank(ip: str) -> tuple[int, bool, bool]:
        position = preferred.index(ip) if ip in preferred else len(preferred)
        return position, has_user_nic and ip == USER_NETWORK_ADDRESS, ":" in ip

    return tuple(sorted(addresses, key=rank)[:ADDRESSES_MAX])
