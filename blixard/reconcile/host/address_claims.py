"""Decides which VM may use an address on a network whose addresses the cluster does not assign.

Pure. A guest can report any address, so a report counts less than the settings of a VM, and less
than an earlier report.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import NamedTuple

from blixard.hypervisor.contract.network import USER_NETWORK_ADDRESS
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import USER_NETWORK

Holders = Mapping[str, frozenset[str]]
"""The UUIDs of the VMs that may use each address. No VM may use a gateway's address."""


class Basis(IntEnum):
    """Why a VM claims an address. The lowest value wins."""

    GATEWAY = 0
    SETTINGS = 1
    REPORT = 2


class Claim(NamedTuple):
    """An address that a VM has, or that it uses as its gateway."""

    network: str
    ip: str
    basis: Basis
    uuid: str


def claims_of(vm: VmRecord) -> Iterator[Claim]:
    """Yield a VM's claims. Each interface without an address claims one reported address."""
    known, dynamic = {USER_NETWORK_ADDRESS}, []
    for nic in vm.spec.nics:
        own = (nic.address,) if nic.address else nic.static_ips
        known.update(own)
        yield from (Claim(nic.network, ip, Basis.SETTINGS, vm.uuid) for ip in own)
        yield from (Claim(nic.network, ip, Basis.GATEWAY, vm.uuid) for ip in nic.gateways or ())
        if not own and nic.network != USER_NETWORK:
            dynamic.append(nic.network)
    # Later addresses are floating addresses, or belong to bridges inside the guest.
    for ip in [ip for ip in vm.report.addresses if ip not in known][: len(dynamic)]:
        yield from (Claim(network, ip, Basis.REPORT, vm.uuid) for network in dynamic)


def holders(claims: Iterable[Claim], earlier: Holders) -> Holders:
    """Settle the claims on one Ethernet segment.

    :param earlier: the previous result. Claims that appear together all succeed, because the wrong
        choice would disconnect the guest that has had the address first.
    """
    by_ip = defaultdict[str, list[Claim]](list)
    for claim in claims:
        by_ip[claim.ip].append(claim)
    settled = {}
    for ip, rivals in by_ip.items():
        best = min(claim.basis for claim in rivals)
        uuids = frozenset(claim.uuid for claim in rivals if claim.basis is best)
        if best is Basis.REPORT:
            uuids = uuids.intersection(earlier.get(ip, ())) or uuids
        settled[ip] = frozenset() if best is Basis.GATEWAY else uuids
    return settled
