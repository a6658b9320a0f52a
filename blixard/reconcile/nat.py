"""What a node offers on network nat: its VMs' names, and the ports that lead to them. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from blixard.model.forward import Forward
from blixard.model.record import VmRecord
from blixard.model.subnet import is_guests
from blixard.model.vm import NAT_NETWORK, VmState
from blixard.vm.forwarding import Route

_ON = {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}


class Offer(NamedTuple):
    """`names` are by address. `closed` are forwards that cannot be: VM's UUID, forward, and why."""

    names: dict[str, str]
    routes: list[Route]
    closed: list[tuple[str, Forward, str]]


def is_on_nat(vm: VmRecord) -> bool:
    """Whether it has an interface there."""
    return any(nic.network == NAT_NETWORK for nic in vm.spec.nics)


def offer(vms: Iterable[VmRecord], subnet: str, *, beyond_loopback: bool) -> Offer:
    """For a node's VMs. A port is open while its guest is on, so nobody answers in its place.

    :param subnet: the node's; '' where it has not told it yet.
    """
    found = Offer({}, [], [])
    for vm in vms:
        for nic in vm.spec.nics:
            address = nic.address if nic.network == NAT_NETWORK and nic.address else ""
            here = bool(address and subnet and is_guests(subnet, address))
            if here:
                found.names[address] = vm.name
            for one in nic.forwards or () if vm.report.state in _ON else ():
                if not (one.is_local or beyond_loopback):
                    why = f"vm.forward_beyond_loopback is false on node {vm.node}"
                    found.closed.append((vm.uuid, one, why))
                elif not here:
                    found.closed.append((vm.uuid, one, "its interface has no address yet"))
                else:
                    found.routes.append(Route(vm.uuid, one, address))
    return found


def remarks(closed: Iterable[tuple[str, Forward, str]]) -> dict[str, str]:
    """What the status of each VM says of its ports that are not open, by UUID."""
    found: dict[str, list[str]] = {}
    for uuid, forward, why in closed:
        found.setdefault(uuid, []).append(f"{forward.listener} is not forwarded: {why}")
    return {uuid: "; ".join(sorted(lines)[:3]) for uuid, lines in found.items()}
