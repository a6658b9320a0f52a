"""Assigns MAC addresses to interfaces and checks their networks and forwarded ports. Pure."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence, Set
from itertools import count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.cloud_init.network import with_macs
from blixard.model.errors import BlixardError, Code
from blixard.model.forward import completed
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.syntax import validate
from blixard.model.syntax.static_addresses import canonical
from blixard.model.vm import NicSpec
from blixard.scheduler.vm import static_addresses
from blixard.state.catch_up_status import awaited_nodes
from blixard.state.cluster import ClusterState
from blixard.state.network.usage import (
    networks_on,
    path_blocker,
    supports_forwards,
    unavailable_reason,
)
from blixard.state.vm import forwards


def assign_macs(
    state: ClusterState, name: str, requested: Sequence[NicSpec], current: Sequence[NicSpec]
) -> tuple[NicSpec, ...]:
    """Return the requested interfaces of a VM, each with a MAC.

    An interface without a MAC keeps the MAC of the current interface that it matches, so repeating
    a request changes nothing. A generated MAC is derived from the VM's name, so a dry run shows the
    real MAC, and a VM that is deleted and recreated gets the same MAC.

    :param current: the current interfaces; empty for a new VM.
    """
    requested = [canonical(nic) for nic in requested]
    taken = {nic.mac for nic in requested} | {nic.mac for nic in current}
    kept_macs = _kept_macs(requested, current)
    free_macs = _free_macs(state, name, taken)
    assigned = []
    for position, nic in enumerate(requested):
        mac = nic.mac or kept_macs.get(position) or next(free_macs)
        assigned.append(replace(nic, mac=mac, forwards=completed(nic.forwards or ()) or UNSET))
    return tuple(assigned)


def _kept_macs(requested: Sequence[NicSpec], current: Sequence[NicSpec]) -> dict[int, str]:
    """Match the requested interfaces that have no MAC, and return their MACs by position.

    Interfaces on the same network match first, and their addresses, forwards or order tell them
    apart. A remaining interface matches by position, so it keeps its MAC on another network.
    """
    given = {nic.mac for nic in requested}
    new = {position: nic for position, nic in enumerate(requested) if not nic.mac}
    old = {position: nic for position, nic in enumerate(current) if nic.mac not in given}
    macs: dict[int, str] = {}

    def match_by(key_of: Callable[[int, NicSpec], object]) -> None:
        for position, nic in tuple(new.items()):
            key = key_of(position, nic)
            if key and (matches := [at for at in old if key_of(at, old[at]) == key]):
                macs[position] = old.pop(matches[0]).mac
                del new[position]

    match_by(lambda _, nic: nic.address and (nic.network, nic.address))
    match_by(lambda _, nic: nic.static_ips and (nic.network, nic.static_ips[0]))
    match_by(lambda _, nic: forwards.forwarded_ports([nic]))
    if len(requested) == len(current):
        # An interface that joins or leaves a network in place must not shift the others there.
        growth = Counter(nic.network for nic in new.values())
        growth.subtract(nic.network for nic in old.values())
        match_by(lambda position, nic: growth[nic.network] and (nic.network, position))
    match_by(lambda _, nic: nic.network)
    match_by(lambda position, _: (position,))
    return macs


def fresh_nics(old_nics: Sequence[NicSpec]) -> tuple[NicSpec, ...]:
    """Return new interfaces on the same networks, without MACs, addresses or forwards."""
    return tuple(NicSpec(network=nic.network) for nic in old_nics)


def replace_macs(text: str, old_nics: Sequence[NicSpec], new_nics: Sequence[NicSpec]) -> str:
    """Return a network-config with each old MAC replaced by the new MAC at the same position."""
    pairs = zip(old_nics, new_nics, strict=False)
    return with_macs(text, {old.mac: new.mac for old, new in pairs if old.mac != new.mac})


def _free_macs(state: ClusterState, name: str, used_macs: Set[str]) -> Iterator[str]:
    """Yield unused MACs in QEMU's locally administered range."""
    if state.catch_up and awaited_nodes(state):
        name += f"/{state.incarnation}"  # An awaited host may run an unknown VM of the same name.
    for attempt in count():
        digest = hashlib.sha256(f"{state.cluster_id}/{name}/{attempt}".encode()).digest()
        mac = f"52:54:00:{digest[:3].hex(':')}"
        if mac not in used_macs and mac not in state.macs:
            yield mac


def check_nics(
    state: ClusterState, node: NodeRecord, record: VmRecord | None, nics: Sequence[NicSpec]
) -> None:
    """Check that the networks exist on the node, and that MACs, addresses and ports are free.

    Unchanged interfaces are not checked again: a network can be removed from the configuration
    while VMs use it, and the other fields of those VMs must remain editable.

    :param record: the existing VM, or None for a new VM.
    :raises BlixardError: NOT_FOUND for a network, ALREADY_EXISTS for a MAC; the field is named.
    """
    current = () if record is None else record.spec.nics
    if nics == current:
        return
    _check_forwards(state, current, nics)
    for position, nic in enumerate(nics):
        if nic in current:
            continue
        if nic.network not in (offered := networks_on(state, node)):
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is no network {validate.shown(nic.network)} on node {node.name} "
                f"(networks: {', '.join(offered)})",
                field=f"spec.nics[{position}].network",
            )
        if nic.forwards and not supports_forwards(state, nic.network):
            raise validate.no_forwards_error(nic.network, f"spec.nics[{position}].forwards")
        uuid = record.uuid if record else ""
        static_addresses.check_nic(state, uuid, nic, f"spec.nics[{position}].static_addresses")
        reason = path_blocker(state, nic.network, node.name, uuid)
        if all(nic.network != old.network for old in current):
            reason = reason or unavailable_reason(state, node.name, [nic])
        if reason:
            field = f"spec.nics[{position}].network"
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=field)
        other = state.vm_by_mac(nic.mac)
        if other is not None and (record is None or other.uuid != record.uuid):
            whose = f"in use by VM {other.name}" if other.name else "taken"
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"{nic.mac} is {whose}: omit the MAC address to have a free one assigned",
                field=f"spec.nics[{position}].mac",
            )


def _check_forwards(
    state: ClusterState, current: Sequence[NicSpec], nics: Sequence[NicSpec]
) -> None:
    if (conflict := forwards.find_port_conflict(state, current, nics)) is None:
        return
    port, other = conflict
    position = next(at for at, nic in enumerate(nics) if port in forwards.forwarded_ports([nic]))
    # `state.vm` returns None for another tenant's VM, whose name must not be revealed.
    owner = f"VM {other.name}" if state.vm(other.name) else "another VM"
    raise BlixardError(
        Code.ALREADY_EXISTS,
        f"port {port} is already forwarded to {owner}, and forwarded ports are unique across the "
        "cluster: choose another port",
        field=f"spec.nics[{position}].forwards",
    )
