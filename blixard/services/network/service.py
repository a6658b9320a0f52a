"""The handlers that create, change, delete and list cluster networks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from ipaddress import IPv4Network

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import asdict, replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.network import VXLAN_OVERHEAD, Network, NetworkRecord, NetworkSpec
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.syntax.vlans import parse_vlans, vlan_ranges
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.yaml_text import dump
from blixard.services.validation.networks import FIELDS, check_combination
from blixard.state.cluster import ClusterState
from blixard.state.network.links import degraded_nodes
from blixard.state.network.usage import unavailable_nodes

_ETHERNET_MTU = 1500


async def set_network(ctx: CallContext, request: r.SetNetworkRequest) -> r.NetworkReply:
    """Create or change a network. Setting the same definition again changes nothing."""
    name = request.spec.name

    def decide(state: ClusterState) -> Decision:
        old = state.networks.get(name)
        spec = _merged(state, request, NetworkSpec(name=name) if old is None else old.spec)
        if old is not None and old.spec == spec:
            return Decision(body=None)
        body = PutNetwork(spec=spec, expect_revision=old.revision if old else 0)
        return Decision(body=body, memo=_diff(old, spec))

    return await _change(ctx, name, decide, dry_run=request.dry_run)


async def delete_network(ctx: CallContext, request: r.DeleteNetworkRequest) -> r.NetworkReply:
    """Delete a network that no VM uses."""

    def decide(state: ClusterState) -> Decision:
        memo = _diff(_require(state, request.name), None)
        return Decision(body=DropNetwork(name=request.name), memo=memo)

    return await _change(ctx, request.name, decide, dry_run=request.dry_run)


async def get_network(ctx: CallContext, request: r.GetNetworkRequest) -> r.NetworkReply:
    """Return a network. Another tenant's network is NOT_FOUND."""
    state = ctx.node_ctx.state
    return r.NetworkReply(network=_view(state, _require(state, request.name), _vm_counts(state)))


async def list_networks(ctx: CallContext, request: r.ListNetworksRequest) -> r.ListNetworksReply:
    """List the networks that the caller may use, sorted by name."""
    state = ctx.node_ctx.state
    counts = _vm_counts(state)
    views = (_view(state, state.networks[name], counts) for name in sorted(state.networks))
    return r.ListNetworksReply(networks=tuple(views))


async def _change(
    ctx: CallContext, name: str, decide: Callable[[ClusterState], Decision], *, dry_run: bool
) -> r.NetworkReply:
    if dry_run:
        decision = decide(ctx.node_ctx.state)
        state, memo = ctx.dry_run(decision.body), decision.memo
    else:
        outcome = await ctx.commit(decide)
        state, memo = ctx.node_ctx.state, b"" if outcome is None else outcome.memo
    record = state.networks.get(name)
    before, after = msgspec.msgpack.decode(memo or _diff(record, record.spec if record else None))
    view = None if record is None else _view(state, record, _vm_counts(state))
    return r.NetworkReply(network=view, changed=bool(memo), before=before, after=after)


def _merged(state: ClusterState, request: r.SetNetworkRequest, old: NetworkSpec) -> NetworkSpec:
    """Return the old definition with the requested fields, in its canonical form."""
    given = {field: getattr(request.spec, field) for field in request.update_mask or FIELDS}
    spec = replace(old, **given)
    if spec.bridge and "mtu" not in given:
        spec = replace(spec, mtu=0)  # discard the MTU that remains if this was a VXLAN network
    check_combination(spec)
    return replace(
        spec,
        nodes=tuple(sorted(set(spec.nodes))),
        trunk=",".join(vlan_ranges(parse_vlans(spec.trunk))),
        subnet=spec.subnet and str(IPv4Network(spec.subnet)),
        mtu=0 if spec.bridge else spec.mtu or default_mtu(state),
        gateway=spec.gateway or UNSET,
        gateway_allow=_canonical_subnets(spec.gateway_allow or ()),
        gateway_deny=_canonical_subnets(spec.gateway_deny or ()),
    )


def _canonical_subnets(texts: tuple[str, ...]) -> tuple[str, ...] | UnsetType:
    return tuple(map(str, sorted(set(map(IPv4Network, texts))))) or UNSET


def default_mtu(state: ClusterState) -> int:
    """Return the MTU of a VXLAN network that does not specify one."""
    uses_ipv6 = any(member.address.startswith("[") for member in state.members.values())
    return _ETHERNET_MTU - VXLAN_OVERHEAD[6 if uses_ipv6 else 4]


def _require(state: ClusterState, name: str) -> NetworkRecord:
    record = state.networks.get(name)
    if record is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no cluster network {name}", field="name")
    return record


def _vm_counts(state: ClusterState) -> Counter[str]:
    vms = state.visible_vms() if state.networks else ()
    return Counter(name for vm in vms for name in {nic.network for nic in vm.spec.nics})


def _view(state: ClusterState, record: NetworkRecord, vm_counts: Counter[str]) -> Network:
    spec = record.spec
    return Network(
        spec=spec,
        kind=spec.kind,
        vni=record.vni,
        vms=vm_counts[spec.name],
        revision=record.revision,
        unavailable=unavailable_nodes(state, spec.name),
        degraded=degraded_nodes(state, spec.name),
    )


def _diff(old: NetworkRecord | None, new: NetworkSpec | None) -> bytes:
    """Return both definitions as YAML, encoded for storage with the request's result."""
    return msgspec.msgpack.encode([_yaml(old.spec if old else None), _yaml(new)])


def _yaml(spec: NetworkSpec | None) -> str:
    if spec is None:
        return ""
    values = {field: value for field, value in asdict(spec).items() if value}
    lists = {field: list(value) for field, value in values.items() if isinstance(value, tuple)}
    return dump(values | lists)
