"""Gets and sets the capacity and overcommit rules, and warns about nodes that exceed them."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.placement import PlacementRules
from blixard.model.replicated import commands as c
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState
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
    """
    given = {name: getattr(request.rules, name) for name in request.update_mask}
    if LIMIT_FIELDS & given.keys():
        given.setdefault("enforced", True)

    def decide(state: ClusterState) -> Decision:
        ctx.check_level(c.PLACEMENT_LEVEL)
        rules = replace(state.placement_rules, **given)
        same = rules == state.placement_rules
        return Decision(body=None if same else c.SetPlacementRules(rules=rules))

    outcome = await ctx.commit(decide)
    return _reply(ctx.node_ctx.state, changed=outcome is not None)


def _reply(state: ClusterState, *, changed: bool) -> r.PlacementRulesReply:
    rules = state.placement_rules
    if state.level < c.PLACEMENT_LEVEL:  # not enforced until all nodes support the rules
        rules = replace(rules, enforced=False)
    return r.PlacementRulesReply(
        rules=rules, changed=changed, warnings=tuple(_overcommit_warnings(state, rules))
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
        if load.memory_mib > load.most_memory_mib:
            yield (
                f"guests use {load.memory_mib} MiB of memory on node {name}, whose capacity is "
                f"{load.most_memory_mib} MiB: running guests keep running, and {consequence}"
            )
        if load.vcpus > load.most_vcpus > 0:
            yield (
                f"guests use {load.vcpus} vCPUs on node {name}, whose capacity is "
                f"{load.most_vcpus}: running guests keep running, and {consequence}"
            )
