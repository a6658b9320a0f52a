"""Decisions on interfaces: which MAC each has, and whether it can be where it is wanted. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence, Set
from itertools import count

from msgspec import UNSET
from msgspec.structs import replace

from blixard.cloud_init.network import with_macs
from blixard.model import validate
from blixard.model.command import FORWARDS_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.forward import completed
from blixard.model.record import NodeRecord, VmRecord
from blixard.model.vm import NicSpec
from blixard.state import forwards
from blixard.state.cluster import ClusterState
from blixard.state.levels import why_not_yet


def complete(
    state: ClusterState, name: str, wanted: Sequence[NicSpec], have: Sequence[NicSpec]
) -> tuple[NicSpec, ...]:
    """The wanted interfaces of a VM, each with a MAC.

    One without keeps the MAC of the interface that the VM has at this place, unless another of
    the wanted ones has it; so a list given again means the same, and a list with another network
    moves the interface. A MAC that is drawn follows from the VM's name, so that a dry run shows
    the very one, and a VM that is deleted and created again gets it back.

    :param have: the interfaces as they are; empty for a new VM.
    """
    taken = {nic.mac for nic in wanted} | {nic.mac for nic in have}
    given = {nic.mac for nic in wanted}
    drawn = _free_macs(state, name, taken)
    found = []
    for place, nic in enumerate(wanted):
        kept = have[place].mac if place < len(have) else ""
        mac = nic.mac or (kept if kept not in given else "") or next(drawn)
        found.append(replace(nic, mac=mac, forwards=completed(nic.forwards or ()) or UNSET))
    return tuple(found)


def anew(had: Sequence[NicSpec]) -> tuple[NicSpec, ...]:
    """The interfaces that another VM gets which is to be as one that has these."""
    return tuple(NicSpec(network=nic.network) for nic in had)


def fitted(text: str, had: Sequence[NicSpec], have: Sequence[NicSpec]) -> str:
    """A network-config that was written for other interfaces, with the MACs of those at their
    places; all else in it stays.
    """
    pairs = zip(had, have, strict=False)
    return with_macs(text, {old.mac: new.mac for old, new in pairs if old.mac != new.mac})


def _free_macs(state: ClusterState, name: str, taken: Set[str]) -> Iterator[str]:
    """MACs in QEMU's locally administered range that are not taken, by this VM or another."""
    for attempt in count():
        digest = hashlib.sha256(f"{state.cluster_id}/{name}/{attempt}".encode()).digest()
        mac = f"52:54:00:{digest[:3].hex(':')}"
        if mac not in taken and mac not in state.macs:
            yield mac


def check(
    state: ClusterState, node: NodeRecord, record: VmRecord | None, nics: Sequence[NicSpec]
) -> None:
    """Whether the node has each network, and no other VM a MAC or a forwarded port of these.

    What the VM has already is not judged again: a network can leave the configuration while VMs
    are on it, and their other fields can change all the same.

    :param record: the VM as it is, None for a new one.
    :raises BlixardError: NOT_FOUND for a network, ALREADY_EXISTS for a MAC; the field is named.
    """
    have = () if record is None else record.spec.nics
    _check_forwards(state, have, nics)
    for place, nic in enumerate(nics):
        if nic in have:
            continue
        if nic.network not in node.all_networks:
            raise BlixardError(
                Code.NOT_FOUND,
                f"there is no network {validate.shown(nic.network)} on node {node.name} "
                f"(networks: {', '.join(node.all_networks)})",
                field=f"spec.nics[{place}].network",
            )
        other = state.vm_of_mac(nic.mac)
        if other is not None and (record is None or other.uuid != record.uuid):
            whose = f"the address of an interface of VM {other.name}" if other.name else "taken"
            raise BlixardError(
                Code.ALREADY_EXISTS,
                f"{nic.mac} is {whose}: leave it out, and one that is free is drawn",
                field=f"spec.nics[{place}].mac",
            )


def _check_forwards(state: ClusterState, have: Sequence[NicSpec], nics: Sequence[NicSpec]) -> None:
    if forwards.ports(nics) and (reason := why_not_yet(state, FORWARDS_LEVEL)):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.nics")
    if (found := forwards.taken(state, have, nics)) is None:
        return
    port, other = found
    place = next(at for at, nic in enumerate(nics) if port in forwards.ports([nic]))
    whom = f"VM {other.name}" if state.vm(other.name) else "another VM"  # not another tenant's name
    raise BlixardError(
        Code.ALREADY_EXISTS,
        f"port {port} is forwarded to {whom}, and is one VM's on all nodes: take another",
        field=f"spec.nics[{place}].forwards",
    )
