"""Shows and raises the cluster's CPU baseline, which the API calls a platform.

The baseline is the CPU model and machine type that new VMs get. All nodes support it, so that VMs
can migrate between them.
"""

from __future__ import annotations

from collections import Counter

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.platform import Platform
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.vhost import feature_names
from blixard.scheduler.placement import platform as platforms
from blixard.scheduler.placement.cpu_baseline import common_machine
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState


async def get_platform(ctx: CallContext, request: r.GetPlatformRequest) -> r.PlatformReply:
    """Return the current baseline and the newest possible baseline.

    The reply also has each node's capabilities and the number of VMs that use each baseline.
    """
    return _reply(ctx.node_ctx.state, changed=False)


async def raise_platform(ctx: CallContext, request: r.RaisePlatformRequest) -> r.PlatformReply:
    """Give new VMs the newest baseline that all nodes support."""

    def decide(state: ClusterState) -> Decision:
        newest = platforms.newest_common_platform(state)
        if newest is None:
            raise BlixardError(Code.FAILED_PRECONDITION, platforms.no_platform_reason(state))
        current = state.platform
        same = current is not None and platforms.is_same_hardware(current, newest)
        return Decision(body=None if same else c.PutPlatform(platform=newest))

    if request.dry_run:
        # Raise if a different request has used this request ID, as the real call would.
        ctx.stored_outcome()
        body = decide(ctx.node_ctx.state).body
        ctx.dry_run(body)
        return _reply(ctx.node_ctx.state, changed=body is not None)
    outcome = await ctx.commit(decide)
    return _reply(ctx.node_ctx.state, changed=outcome is not None)


def _reply(state: ClusterState, *, changed: bool) -> r.PlatformReply:
    current, newest = state.platform, platforms.newest_common_platform(state)
    nothing_new = newest is None or (
        current is not None and platforms.is_same_hardware(current, newest)
    )
    counts = Counter(vm.platform or 0 for vm in state.visible_vms())
    nodes = sorted(state.nodes.values(), key=lambda node: node.name)
    return r.PlatformReply(
        changed=changed,
        current=current,
        newest=None if nothing_new else newest,
        why_none="" if newest is not None else platforms.no_platform_reason(state),
        members=tuple(_node_capabilities(node, current) for node in nodes),
        used=tuple(
            r.PlatformUse(
                number=number,
                machine=state.platforms[number].machine if number else "",
                vms=count,
            )
            for number, count in sorted(counts.items())
        ),
    )


def _node_capabilities(node: NodeRecord, current: Platform | None) -> r.PlatformMember:
    blocker = "" if current is None else platforms.platform_blocker(current, node)
    return r.PlatformMember(
        node=node.name,
        accelerator=node.accelerator,
        vendor=node.cpu.vendor if node.cpu else "",
        cpu=node.cpu.model if node.cpu else "",
        cpu_models=node.cpu_models,
        machine=common_machine([node.machines]),
        lacks=blocker,
        vhost_features=tuple(feature_names((node.offer and node.offer.vhost_features) or 0)),
    )
