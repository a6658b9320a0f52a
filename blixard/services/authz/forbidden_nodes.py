"""Finds the nodes on which policies forbid a caller to create a VM."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.vm import VmSpec
from blixard.security.policy import Resource
from blixard.services.base.context import CallContext
from blixard.services.base.resources import policy_labels


def forbidden_nodes_for_new_vm(ctx: CallContext, spec: VmSpec) -> frozenset[str]:
    """Return the nodes on which the caller may not create this VM."""
    state = ctx.node_ctx.state
    if not any("node" in policy.text for policy in state.policies.values()) or state.vm(spec.name):
        return frozenset()
    labels = spec.labels | getattr(ctx.call.request, "add_labels", {})
    vm = Resource(
        kind="vm", name=spec.name, tenant=ctx.new_vm_owner(), labels=policy_labels(labels)
    )
    method = "VmService/CreateVm"
    return frozenset(
        name for name in state.nodes if ctx.is_forbidden(method, replace(vm, node=name))
    )
