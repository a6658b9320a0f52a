"""Evaluates the load of the nodes for the leader's load balancing loop, and reports its status."""

from __future__ import annotations

import asyncio
from functools import partial

import msgspec
from msgspec.structs import replace

from blixard.aiokit.pacing import compute_in_bulk
from blixard.model import requests as r
from blixard.model.balancing import BalancingMigration, LoadEvaluation, SustainedLoad
from blixard.model.placement import BalanceMode
from blixard.model.replicated.records import VmRecord
from blixard.model.requests.usage import RECENT_MINUTES
from blixard.scheduler.drain.batch import BatchOptions, VmMeasurement
from blixard.scheduler.drain.load import ClusterLoad
from blixard.scheduler.drain.load_balance import overloaded_nodes, select_load_steps
from blixard.security.principal import Principal
from blixard.services.authz.authorizer import Authorizer
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.base.resources import resource_of
from blixard.services.base.revisions import content_revision
from blixard.services.migration.drain import ROUNDS_MAX, to_vm_measurement
from blixard.services.migration.estimate import measure_for_batch
from blixard.services.usage.recent import gather_cluster_load
from blixard.services.usage.service import check_may_read_hosts
from blixard.state.cluster import ClusterState
from blixard.state.migration import balancing

RECOMMENDATIONS_MAX = 10
MIGRATIONS_SHOWN = 20
_MIGRATE_VM, _CREATE_VM = "VmService/MigrateVm", "VmService/CreateVm"


async def get_balancing_status(
    ctx: CallContext, request: r.GetBalancingStatusRequest
) -> r.BalancingStatusReply:
    """Return the leader's latest evaluation of the load, and the latest automatic migrations."""
    check_may_read_hosts(ctx, field="")
    node_ctx, state = ctx.node_ctx, ctx.node_ctx.state
    evaluation = node_ctx.latest_load.evaluation
    if state.placement_rules.balance_mode is BalanceMode.DISABLED:
        evaluation = LoadEvaluation(message="load balancing is disabled")
    age_ms = node_ctx.clocks.age_ms(state.age_ms)
    history = balancing.migrations_within(state, balancing.HISTORY_MS, age_ms)
    return r.BalancingStatusReply(
        rules=state.placement_rules,
        evaluation=evaluation or LoadEvaluation(message="the load has not been evaluated yet"),
        moves_last_hour=len(balancing.migrations_within(state, balancing.HOUR_MS, age_ms)),
        migrations=tuple(entry.migration for entry in reversed(history[-MIGRATIONS_SHOWN:])),
        revision=content_revision(state.placement_rules),
    )


class LoadEvaluator:
    """Finds the migrations that would relieve overloaded nodes.

    The migrations are authorized as if the author of the balancing settings had requested them.
    """

    def __init__(self, node_ctx: NodeContext, authorizer: Authorizer) -> None:
        self._node_ctx, self._authorizer = node_ctx, authorizer

    async def evaluate(self) -> LoadEvaluation:
        """Gather the recent usage of all nodes, and plan migrations from it."""
        load = await gather_cluster_load(self._node_ctx)
        state = self._node_ctx.state
        blocker = balancing.maintenance_blocker(state)
        evaluation = LoadEvaluation(
            at_ms=load.now_ms,
            loads=tuple(
                SustainedLoad(
                    node=name,
                    cpu_percent=round(host.sustained_cpu, 1),
                    memory_percent=round(host.sustained_memory, 1),
                )
                for name, host in sorted(load.hosts.items())
            ),
            unknown_nodes=tuple(sorted(set(state.nodes) - set(load.hosts))),
            overloaded_nodes=tuple(overloaded_nodes(state, load.hosts)),
            recommendations=() if blocker else await self._recommend(state, load),
        )
        message = f"waiting: {blocker}" if blocker else _summarize(evaluation)
        return replace(evaluation, message=message)

    async def _recommend(
        self, state: ClusterState, load: ClusterLoad
    ) -> tuple[BalancingMigration, ...]:
        """Plan, check the selected VMs, and plan again until every selected VM has been checked."""
        measurements: dict[str, VmMeasurement] = {}
        forbidden: dict[str, frozenset[str]] = {}
        options = BatchOptions(measurements=measurements, excluded_nodes=forbidden)
        select = partial(select_load_steps, state, load, options, RECOMMENDATIONS_MAX)

        async def check(vm: VmRecord) -> None:
            reply = await measure_for_batch(self._node_ctx, vm)
            measurements[vm.uuid] = (
                VmMeasurement(live_blocker="the VM's node does not respond")
                if reply is None
                else to_vm_measurement(reply)
            )
            forbidden[vm.uuid] = await self._forbidden_targets(state, vm)

        steps = await compute_in_bulk(select)
        for _ in range(ROUNDS_MAX):
            unchecked = [state.vms[step.vm] for step in steps if step.vm not in forbidden]
            if not unchecked:
                break
            await asyncio.gather(*map(check, unchecked))
            steps = await compute_in_bulk(select)
        return tuple(
            BalancingMigration(
                name=step.name,
                uuid=step.vm,
                source=state.vms[step.vm].node,
                target=step.target,
                reason=step.reason,
            )
            for step in steps
            if step.vm in forbidden
        )

    async def _forbidden_targets(self, state: ClusterState, vm: VmRecord) -> frozenset[str]:
        """Return the nodes to which policies forbid the author to migrate the VM."""
        if not state.policies or not state.balancing.author:
            return frozenset()
        if self._authorizer.needs_compile(state):
            await self._authorizer.prepare(state)
        author = msgspec.msgpack.decode(state.balancing.author, type=Principal)

        def is_forbidden(method: str, node: str) -> bool:
            resource = replace(resource_of(vm), node=node)
            return bool(self._authorizer.denying_policy(state, author, method, resource))

        if is_forbidden(_MIGRATE_VM, vm.node):
            return frozenset(state.nodes)
        return frozenset(
            node
            for node in state.nodes
            if is_forbidden(_MIGRATE_VM, node) or is_forbidden(_CREATE_VM, node)
        )


def _summarize(evaluation: LoadEvaluation) -> str:
    if not evaluation.loads:
        return f"waiting: no node has {RECENT_MINUTES} minutes of usage yet"
    if not evaluation.overloaded_nodes:
        return f"no node{' with a known load' if evaluation.unknown_nodes else ''} is overloaded"
    overloaded = f"overloaded: {', '.join(evaluation.overloaded_nodes)}"
    if evaluation.recommendations:
        return overloaded
    return f"{overloaded}; no VM may migrate to a node with enough spare capacity"
