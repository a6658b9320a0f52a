"""Implements GetUsage and ListUsage, which merge the replies of the nodes."""

from __future__ import annotations

from collections import defaultdict

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.services.base.context import CallContext
from blixard.services.usage.gathering import Gatherer
from blixard.services.usage.local import first_in_order, get_local_usage, list_local_usage
from blixard.state.cluster import ClusterState
from blixard.usage.rates import join_histories, window_ms

_ONLY_HOST = r.ListLocalUsageRequest(hosts_only=True)


class UsageService:
    """Serves the usage of the whole cluster from any node."""

    def __init__(self) -> None:
        self._gatherer = Gatherer()

    async def get_usage(self, ctx: CallContext, request: r.GetUsageRequest) -> r.GetUsageReply:
        """Return the usage history of a host, or of a VM across all nodes on which it has run."""
        state = ctx.node_ctx.state
        if request.node:
            check_may_read_hosts(ctx, field="node")
            nodes, uuid = _select_nodes(state, request.node), ""
        elif (vm := state.vm(request.vm_name)) is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no VM {request.vm_name}", field="vm_name")
        else:
            # The state does not record where a VM has run, so ask every node that can run VMs.
            nodes, uuid = set(state.nodes), vm.uuid
        local_request = r.GetLocalUsageRequest(vm_uuid=uuid, range=request.range)
        histories, missing_nodes = await self._gatherer.gather(
            ctx, dict.fromkeys(nodes, local_request), get_local_usage
        )
        start_ms, end_ms = window_ms(request.range, ctx.node_ctx.now_ms())
        points = (point for point in join_histories(histories) if start_ms <= point.at_ms <= end_ms)
        return r.GetUsageReply(
            start_ms=start_ms,
            end_ms=end_ms,
            step_seconds=request.range.step_seconds,
            points=tuple(points),
            missing_nodes=missing_nodes,
        )

    async def list_usage(self, ctx: CallContext, request: r.ListUsageRequest) -> r.ListUsageReply:
        """Return the newest samples of the hosts, and of the VMs that match every filter."""
        tenants = ctx.call.principal.tenants
        requests = _requests_by_node(ctx.node_ctx.state, request, tenants)
        replies, missing_nodes = await self._gatherer.gather(ctx, requests, list_local_usage)
        # Filter the VMs again, because a cached reply can be some seconds old. Meanwhile, a VM may
        # have moved to another node or tenant.
        state, answered = ctx.node_ctx.state, [vm for reply in replies for vm in reply.vms]
        vms = [vm for vm in answered if _is_current(state, vm, request.tenant)]
        return r.ListUsageReply(
            hosts=() if tenants else tuple(reply.host for reply in replies if reply.host),
            vms=first_in_order(vms, request.order, request.limit),
            total_vms=sum(reply.total_vms for reply in replies) - len(answered) + len(vms),
            missing_nodes=missing_nodes,
        )


def check_may_read_hosts(ctx: CallContext, *, field: str) -> None:
    """Refuse a caller that is limited to certain tenants.

    A host's usage would reveal the load of other tenants.
    """
    if (principal := ctx.call.principal).tenants:
        raise BlixardError(
            Code.PERMISSION_DENIED,
            f"{principal.describe()} is restricted to {', '.join(principal.tenants)}: the usage "
            "of a host requires a token without tenants",
            field=field,
        )


def _select_nodes(state: ClusterState, node: str) -> set[str]:
    """Return `node`, or all nodes and witnesses if `node` is empty."""
    nodes = {*state.nodes, *(member.name for member in state.members.values() if member.is_witness)}
    if node and node not in nodes:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {node}", field="node")
    return {node} if node else nodes


def _requests_by_node(
    state: ClusterState, request: r.ListUsageRequest, tenants: tuple[str, ...]
) -> dict[str, r.ListLocalUsageRequest]:
    """Return what to ask each node.

    Each node applies the filters and the limit itself, so that the cost of a call depends on the
    size of its reply and not on the number of VMs in the cluster.

    :param tenants: the tenants to which the caller is restricted.
    """
    nodes = _select_nodes(state, request.node)
    for_vms = r.ListLocalUsageRequest(
        tenants=(request.tenant,) if request.tenant else tenants,
        order=request.order,
        limit=request.limit,
    )
    requests = {} if tenants else dict.fromkeys(nodes, _ONLY_HOST)
    if request.hosts_only:
        return requests
    if not request.vm_names:
        return requests | {node: for_vms for node in nodes if node in state.nodes}
    names_by_node = defaultdict(list)
    for vm in filter(None, map(state.vm, sorted(set(request.vm_names)))):
        if vm.node in nodes:
            names_by_node[vm.node].append(vm.name)
    return requests | {
        node: replace(for_vms, vm_names=tuple(names)) for node, names in names_by_node.items()
    }


def _is_current(state: ClusterState, listed: r.VmUsage, tenant: str) -> bool:
    vm = state.vm(listed.name)
    return (
        vm is not None
        and (vm.uuid, vm.node) == (listed.uuid, listed.usage.node)
        and tenant in {"", vm.owner}
    )
