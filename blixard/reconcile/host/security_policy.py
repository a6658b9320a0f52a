"""Derives from the replicated state the policy that a node's security groups enforce."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable
from typing import NamedTuple

from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.model import isolation
from blixard.model.replicated.records import VmRecord
from blixard.model.security_group import selectors_of
from blixard.model.syntax.subnet import hosts_address
from blixard.model.vm import NAT_NETWORK, USER_NETWORK
from blixard.reconcile.host.address_claims import Basis, Claim, Holders, claims_of, holders
from blixard.state.cluster import ClusterState
from blixard.state.vm.static_addresses import is_same_segment


class _Member(NamedTuple):
    """The parts of a VM that concern the filters of tap devices."""

    tenant: str
    selectors: tuple[str, ...]
    macs: tuple[str, ...]
    nat_macs: tuple[str, ...]
    nics: tuple[FilteredNic, ...]
    claims: tuple[Claim, ...]
    has_groups: bool
    is_filtered: bool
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
        self._inputs: tuple[object, ...] = ()
        self._members: dict[str, _Member] = {}
        self._filtered: set[str] = set()
        self._blocking_loopback: set[str] = set()
        self._holders: dict[str, Holders] = {}
        self._policy = Policy()

    def __call__(self) -> Policy:
        with self._lock:
            state = self._state()
            changed, node = self._refresh_members(state), state.nodes.get(self._node)
            subnet = (node and node.nat_subnet) or ""
            inputs = (state.security_groups, state.networks, subnet, bool(self._blocking_loopback))
            if changed or inputs != self._inputs:
                self._inputs, policy = inputs, self._build(state, subnet)
                if policy != self._policy:
                    self._policy = policy
            return self._policy

    def _refresh_members(self, state: ClusterState) -> bool:
        written = state.vm_writes.changed_between(self._vms, state.vms)
        self._vms, changed = state.vms, False
        for uuid in {*self._members, *state.vms} if written is None else written:
            old, vm = self._members.pop(uuid, None), state.vms.get(uuid)
            self._filtered.discard(uuid)
            self._blocking_loopback.discard(uuid)
            if vm is not None:
                self._members[uuid] = member = self._member(state, vm)
                if member.is_filtered:
                    self._filtered.add(uuid)
                if member.is_local and isolation.blocks_loopback(vm.spec):
                    self._blocking_loopback.add(uuid)
            changed |= self._members.get(uuid) != old
        return changed

    def _member(self, state: ClusterState, vm: VmRecord) -> _Member:
        # Include a migration's target, because the guest resumes there before this node's state
        # records the VM's new node.
        operation = state.operations.get(vm.moving) if vm.moving else None
        ends = () if operation is None else (operation.source, operation.target)
        groups = tuple(sorted(vm.spec.security_groups))
        is_separated = isolation.is_separated(vm.spec, vm.owner)
        is_filtered, is_local = is_separated or bool(groups), self._node in (vm.node, *ends)
        nics = (
            FilteredNic(
                vm.uuid,
                nic.mac,
                nic.address or "",
                groups,
                is_migrating=bool(ends),
                network=nic.network,
                separated_tenant=vm.owner if is_separated else "",
                has_address_filter=isolation.has_address_filter(vm.spec, vm.owner),
            )
            for nic in vm.spec.nics
            if nic.network != USER_NETWORK
        )
        return _Member(
            tenant=vm.owner,
            selectors=selectors_of(vm.spec.labels, groups),
            macs=tuple(nic.mac for nic in vm.spec.nics),
            nat_macs=tuple(nic.mac for nic in vm.spec.nics if nic.network == NAT_NETWORK),
            nics=tuple(nics) if is_filtered else (),
            # Each node has a separate nat network.
            claims=tuple(each for each in claims_of(vm) if is_local or each.network != NAT_NETWORK),
            has_groups=bool(groups),
            is_filtered=is_filtered,
            is_local=is_local,
        )

    def _build(self, state: ClusterState, nat_subnet: str) -> Policy:
        blocks_loopback = bool(self._blocking_loopback)
        if not (self._filtered or state.security_groups):
            self._holders = {}
            return Policy(blocks_loopback=blocks_loopback)
        selected: dict[tuple[str, str], list[str]] = {
            (group.tenant, rule.selector): []
            for group in state.security_groups.values()
            for rule in (*group.spec.ingress, *group.spec.egress)
            if rule.selector
        }
        members = self._members
        for member in members.values() if selected else ():
            for selector in member.selectors:
                selected.get((member.tenant, selector), []).extend(member.macs)
        filtered = {uuid: members[uuid] for uuid in self._filtered}
        nics = [nic for member in filtered.values() for nic in member.nics]
        networks = {nic.network for nic in nics if nic.has_address_filter and not nic.address}
        self._holders = self._settle_claims(state, networks, nat_subnet)
        held = defaultdict[tuple[str, str], list[str]](list)
        for network, by_ip in self._holders.items():
            for ip, uuids in by_ip.items():
                for uuid in uuids:
                    held[network, uuid].append(ip)
        return Policy(
            nics={n.mac: n._replace(held=tuple(sorted(held[n.network, n.uuid]))) for n in nics},
            groups=dict(state.security_groups.items()),
            selected={key: tuple(sorted(set(macs))) for key, macs in selected.items()},
            filtered_vms=frozenset(filtered),
            grouped_vms=frozenset(uuid for uuid, vm in filtered.items() if vm.has_groups),
            local_vms=frozenset(uuid for uuid, vm in filtered.items() if vm.is_local and vm.nics),
            taken={network: tuple(sorted(by_ip)) for network, by_ip in self._holders.items()},
            nat_tenants={mac: vm.tenant for vm in members.values() for mac in vm.nat_macs},
            nat_subnet=nat_subnet,
            blocks_loopback=blocks_loopback,
        )

    def _settle_claims(
        self, state: ClusterState, networks: set[str], nat_subnet: str
    ) -> dict[str, Holders]:
        claims = defaultdict[str, list[Claim]](list)
        for member in self._members.values() if networks else ():
            for claim in member.claims:
                claims[claim.network].append(claim)
        if nat_subnet:
            gateway = Claim(NAT_NETWORK, hosts_address(nat_subnet), Basis.GATEWAY, "")
            claims[NAT_NETWORK].append(gateway)
        settled = {}
        for network in networks:
            same = (claims[other] for other in claims if is_same_segment(state, network, other))
            rivals = (claim for found in same for claim in found)
            settled[network] = holders(rivals, self._holders.get(network, {}))
        return settled
