"""Derives from the replicated state the policy that a node's security groups enforce."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import NamedTuple

from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.model.replicated.records import VmRecord
from blixard.model.security_group import selectors_of
from blixard.state.cluster import ClusterState


class _Member(NamedTuple):
    """The parts of a VM that concern security groups."""

    tenant: str
    selectors: tuple[str, ...]
    macs: tuple[str, ...]
    nics: tuple[FilteredNic, ...]
    has_groups: bool
    is_local: bool


class PolicyView:
    """Returns the policy for the newest state. May be called from any thread.

    The result is the same object until the policy changes. Most state changes are a status report
    of one VM, so a call reads only the VMs that have changed.
    """

    def __init__(self, node: str, state: Callable[[], ClusterState]) -> None:
        self._node, self._state = node, state
        self._lock = threading.Lock()
        self._vms: object = None
        self._groups: object = None
        self._members: dict[str, _Member] = {}
        self._policy = Policy()

    def __call__(self) -> Policy:
        with self._lock:
            state = self._state()
            if self._refresh_members(state) or state.security_groups is not self._groups:
                self._groups, policy = state.security_groups, self._build(state)
                if policy != self._policy:
                    self._policy = policy
            return self._policy

    def _refresh_members(self, state: ClusterState) -> bool:
        if not state.security_groups:
            self._vms, self._members = None, {}
            return False
        written = state.vm_writes.changed_between(self._vms, state.vms)
        self._vms, changed = state.vms, False
        for uuid in {*self._members, *state.vms} if written is None else written:
            old, vm = self._members.pop(uuid, None), state.vms.get(uuid)
            if vm is not None and (vm.spec.security_groups or vm.spec.labels):
                self._members[uuid] = self._member(state, vm)
            changed |= self._members.get(uuid) != old
        return changed

    def _member(self, state: ClusterState, vm: VmRecord) -> _Member:
        # Include a migration's target, because the guest resumes there before this node's state
        # records the VM's new node.
        operation = state.operations.get(vm.moving) if vm.moving else None
        ends = () if operation is None else (operation.source, operation.target)
        groups = tuple(sorted(vm.spec.security_groups))
        nics = (
            FilteredNic(vm.uuid, nic.mac, nic.address or "", groups, bool(ends))
            for nic in vm.spec.nics
        )
        return _Member(
            tenant=vm.owner,
            selectors=selectors_of(vm.spec.labels, groups),
            macs=tuple(nic.mac for nic in vm.spec.nics),
            nics=tuple(nics) if groups else (),
            has_groups=bool(groups),
            is_local=self._node in (vm.node, *ends),
        )

    def _build(self, state: ClusterState) -> Policy:
        selected: dict[tuple[str, str], list[str]] = {
            (group.tenant, rule.selector): []
            for group in state.security_groups.values()
            for rule in (*group.spec.ingress, *group.spec.egress)
            if rule.selector
        }
        members = self._members
        for member in members.values():
            for selector in member.selectors:
                selected.get((member.tenant, selector), []).extend(member.macs)
        filtered = frozenset(uuid for uuid, member in members.items() if member.has_groups)
        return Policy(
            nics={nic.mac: nic for member in members.values() for nic in member.nics},
            groups=dict(state.security_groups.items()),
            selected={key: tuple(sorted(set(macs))) for key, macs in selected.items()},
            filtered_vms=filtered,
            local_vms=frozenset(uuid for uuid in filtered if members[uuid].is_local),
        )
