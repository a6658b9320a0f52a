"""The settings of load balancing, and the authorization of its status and its migrations."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.balancing import LoadEvaluation
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import BalanceMode, PlacementRules
from blixard.model.requests import policies as g
from blixard.services.migration.balancing import LoadEvaluator
from blixard.usage.history import HOST
from blixard.usage.recent import summarize
from tests.services.migration.test_drain import node
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.usage import manual_sampling, take_samples, write_recent_usage

__all__ = ["manual_sampling", "node"]
STATUS = "ClusterService/GetBalancingStatus"


def change(**rules: Any) -> r.SetPlacementRulesRequest:
    return r.SetPlacementRulesRequest(rules=PlacementRules(**rules), update_mask=tuple(rules))


async def set_rules(node: InProcessNode, role: Role = Role.ADMIN, **rules: Any) -> None:
    await node.call("ClusterService/SetPlacementRules", change(**rules), role=role)


async def evaluate(node: InProcessNode) -> LoadEvaluation:
    """Evaluate the load while a and b overload n1, and the other nodes report idle hosts."""

    async def idle_host(peer: str, request: Value) -> Value:
        if not isinstance(request, r.GetRecentUsageRequest):
            raise BlixardError(Code.UNAVAILABLE, "no daemon runs for this node")
        zeros = (0,) * r.RECENT_MINUTES
        counts = (6,) * r.RECENT_MINUTES
        return r.GetRecentUsageReply(host=r.RecentUsage("", zeros, zeros, counts))

    node_ctx = dataclasses.replace(node.runtime.node_ctx, call_peer=idle_host)
    write_recent_usage(node_ctx, {"a": 45, "b": 45})
    return await LoadEvaluator(node_ctx, node.pipeline.authorizer).evaluate()


def recommended(evaluation: LoadEvaluation) -> dict[str, str]:
    return {migration.name: migration.target for migration in evaluation.recommendations}


async def test_migrations_are_authorized_as_the_author_of_the_settings(node: InProcessNode) -> None:
    await set_rules(node, balance_mode=BalanceMode.RECOMMEND)
    assert recommended(await evaluate(node)) == {"a": "n2"}
    migrate = 'forbid (principal, action == Action::"VmService/MigrateVm", resource)'
    for condition, expected in (
        ('resource.node == "n2"', {"a": "n3"}),
        ('resource.name == "a"', {"b": "n2"}),
        ('resource.node == "n1"', {}),
    ):
        policy = g.SetPolicyRequest(name="keep", text=f"{migrate} when {{ {condition} }};")
        await node.call("PolicyService/SetPolicy", policy)
        assert recommended(await evaluate(node)) == expected


async def test_nothing_is_recommended_during_a_drain(node: InProcessNode) -> None:
    await node.call("NodeService/DrainNode", r.DrainNodeRequest(name="n1"))
    evaluation = await evaluate(node)
    assert (evaluation.overloaded_nodes, evaluation.recommendations) == (("n1",), ())
    assert evaluation.message.startswith("waiting: ")


async def test_a_rebalance_by_load_names_the_nodes_without_usage(node: InProcessNode) -> None:
    write_recent_usage(node.runtime.node_ctx, {"a": 45, "b": 45})
    reply = await node.call("ClusterService/BalanceCluster", r.BalanceClusterRequest(by_load=True))
    assert reply.operation is None
    assert reply.warnings[0].endswith("are left out: n2, n3")


async def test_the_recorder_keeps_its_samples_for_load_balancing(node: InProcessNode) -> None:
    recorder = node.runtime.node_ctx.usage
    await take_samples(recorder)
    recent = summarize(recorder.recent, recorder.newest[HOST].at_ms + 1)
    assert recent.host.sample_counts[-1] > 0
    assert {vm.uuid for vm in recent.vms} == {node.vm(name).uuid for name in "ab"}


async def test_viewers_read_the_status_and_only_admins_change_the_mode(node: InProcessNode) -> None:
    status = await node.call(STATUS, r.GetBalancingStatusRequest(), role=Role.VIEWER)
    assert status.evaluation.message == "load balancing is disabled"
    with pytest.raises(BlixardError, match="requires a token without tenants"):
        await node.call(STATUS, r.GetBalancingStatusRequest(), tenants=("default",))
    with pytest.raises(BlixardError, match=r"placement\.write"):
        await set_rules(node, Role.OPERATOR, balance_mode=BalanceMode.AUTOMATIC)


async def test_settings_out_of_range_are_refused(node: InProcessNode) -> None:
    for name, value in (("balance_threshold_percent", 19), ("balance_moves_per_hour", 61)):
        with pytest.raises(BlixardError, match="out of range") as caught:
            await set_rules(node, **{name: value})
        assert caught.value.field == f"rules.{name}"
