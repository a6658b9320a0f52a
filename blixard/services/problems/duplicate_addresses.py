"""Finds the addresses that a returning VM shares with a VM from after the state restore. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.cluster import ClusterState


def shared_addresses(facts: Facts) -> Iterator[Problem]:
    """Report each VM separately, because the VMs can belong to different tenants."""
    state = facts.state
    for vm in state.visible_vms() if state.catch_up else ():
        if addresses := set(_duplicates(state, vm)):
            yield Problem(
                kind=ProblemKind.DUPLICATE_ADDRESS,
                subject=f"vm/{vm.name}",
                severity=Severity.WARNING,
                summary=f"VM {vm.name} shares {join_names(addresses)} with another VM",
                detail="the guests can disturb each other, and a restore of either VM can fail",
                remedy="change the address in the interfaces of either VM",
                tenant=vm.owner,
            )


def _duplicates(state: ClusterState, vm: VmRecord) -> Iterator[str]:
    for nic in vm.spec.nics:
        if len(state.macs.get(nic.mac, ())) > 1:
            yield nic.mac
        # Each node has its own `nat` network, on which VMs of different nodes may share an address.
        if nic.address and nic.network in state.networks:
            users = state.addresses.get(nic.address, ())
            if len(users) > 1:
                yield nic.address
