"""Gets and sets the placement rules, and warns about nodes that exceed their limits."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.placement import PlacementRules
from blixard.model.replicated import commands as c
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.revisions import content_revision
from blixard.state.cluster import ClusterState
from blixard.state.indexes.node_load import ZERO_LOAD
from blixard.state.placement import capacity

LIMIT_FIELDS = frozenset(
    {"memory_per_mille", "cpus_per_mille", "host_memory_mib", "free_disk_per_mille"}
)


async def get_placement_rules(
    ctx: CallContext, request: r.GetPlacementRulesRequest
) -> r.PlacementRulesReply:
    """Return the rules, with a warning for each node that exceeds them."""
    return _reply(ctx.node_ctx.state, changed=False)


async def set_placement_rules(
    ctx: CallContext, request: r.SetPlacementRulesRequest
) -> r.PlacementRulesReply:
    """Change the rules that the update mask names.

    Setting a limit also turns enforcement on, unless the request sets `enforced` itself.
    A caller who changes the load balancing settings becomes their author: automatic migrations are
    authorized as if the author had requested them.
    """
    given = {name: getattr(request.rules, name) for name in request.update_mask}
    if LIMIT_FIELDS & given.keys():
        given.setdefault("enforced", True)

    def decide(state: ClusterState) -> Decision:
        rules = replace(state.placement_rules, **given)
        before = state.placement_rules if request.expect_revision else UNSET
        body = c.SetPlacementRules(rules=rules, before=before)
        if rules.balancing != state.placement_rules.balancing:
            author = ctx.call.principal.encode()
            return Decision(body=replace(body, balancing_author=author))
        same = rules == state.placement_rules
        return Decision(body=None if same else body)

    outcome = await ctx.commit(decide)
    return _reply(ctx.node_ctx.state, changed=outcome is not None)


def _reply(state: ClusterState, *, changed: bool) -> r.PlacementRulesReply:
    rules = state.placement_rules
    return r.PlacementRulesReply(
        rules=rules,
        changed=changed,
        warnings=tuple(_overcommit_warnings(state, rules)),
        revision=content_revision(rules),
    )


def _overcommit_warnings(state: ClusterState, rules: PlacementRules) -> Iterator[str]:
    """Yield a warning for each exceeded limit. Exceeding a limit never stops a running guest."""
    consequence = (
        "no more VMs can start on the node"
        if rules.enforced
        else "VMs that start on the node get a warning"
    )
    for name in sorted(state.nodes):
        load = capacity.node_capacity(state, name)
        indexed = state.loads.get(name, ZERO_LOAD)
        if load.memory_mib > load.most_memory_mib:
            demand = _describe_demand(load.memory_mib, indexed.reserved_mib, "MiB of memory")
            yield (
                f"{demand} on node {name}, whose capacity is {load.most_memory_mib} MiB: running "
                f"guests keep running, and {consequence}"
            )
        if load.vcpus > load.most_vcpus > 0:
            demand = _describe_demand(load.vcpus, indexed.reserved_vcpus, "vCPUs")
            yield (
                f"{demand} on node {name}, whose capacity is {load.most_vcpus}: running guests "
                f"keep running, and {consequence}"
            )


def _describe_demand(total: int, reserved: int, unit: str) -> str:
    """Describe a node's load, which includes a reservation for the VMs whose home it is."""
    parts = (
        f"guests use {total - reserved} {unit}" if total > reserved else "",
        f"VMs that are due to return reserve {reserved} {unit}" if reserved else "",
    )
    return " and ".join(filter(None, parts))
