"""Connects the tagged interfaces of an imported or adopted VM to matching cluster networks."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.foreign_vms.machine import Machine
from blixard.foreign_vms.vlans import keep_vlans
from blixard.model.vm import VmSpec
from blixard.services.base.context import CallContext
from blixard.state.network.usage import networks_on


def with_vlan_networks(ctx: CallContext, machine: Machine, spec: VmSpec) -> VmSpec:
    """Return the spec with each tagged interface on a network that has the same VLANs.

    Only the networks that the VM may use are considered.
    """
    state, tenant = ctx.node_ctx.state, ctx.new_vm_owner()
    node = state.nodes.get(ctx.node_ctx.node)
    offered = () if node is None else networks_on(state, node)
    usable = (
        network.spec
        for name, network in state.networks.items()
        if name in offered and network.spec.admits(tenant)
    )
    return replace(spec, nics=keep_vlans(machine, spec.nics, usable))
