"""Finds the nodes on which policies forbid a caller to create a VM."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.security.policy import Resource
from blixard.services.base.context import CallContext
from blixard.services.base.resources import policy_labels, resource_of


def forbidden_nodes_for_new_vm(
    ctx: CallContext, spec: VmSpec, clone_of: str = ""
) -> frozenset[str]:
    """Return the nodes on which the caller may not create this VM."""
    state = ctx.node_ctx.state
    if not any("node" in policy.text for policy in state.policies.values()) or state.vm(spec.name):
        return frozenset()
    if (source := state.vm(clone_of)) is not None:
        return _forbidden_nodes_for_clone(ctx, spec, source)
    labels = spec.labels | getattr(ctx.call.request, "add_labels", {})
    vm = Resource(
        kind="vm", name=spec.name, tenant=ctx.new_vm_owner(), labels=policy_labels(labels)
    )
    method = "VmService/CreateVm"
    return frozenset(
        name for name in state.nodes if ctx.is_forbidden(method, replace(vm, node=name))
    )


def _forbidden_nodes_for_clone(ctx: CallContext, spec: VmSpec, source: VmRecord) -> frozenset[str]:
    """Also exclude nodes without a permit, because a caller may be limited to the source's node."""
    labels = spec.labels | getattr(ctx.call.request, "add_labels", {})
    tenant = ctx.new_vm_owner(source.name) or source.owner
    clone = replace(
        resource_of(source), name=spec.name, tenant=tenant, labels=policy_labels(labels)
    )
    is_permitted = partial(ctx.authorizer.is_permitted, ctx.node_ctx, ctx.call)
    return frozenset(
        node
        for method in (ctx.call.method.key, "VmService/CreateVm", "VmService/CloneVm")
        for node in ctx.node_ctx.state.nodes
        if not is_permitted(method, on_node := replace(clone, node=node))
        and (is_permitted(method, clone) or ctx.is_forbidden(method, on_node))
    )
