"""Extends the start order after a boot to the VMs of the other nodes.

A node that responds says itself which of its VMs are still starting, and limits how long each may
take. A missing node is awaited for a limited time, if the state shows that it would start a VM.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection, Mapping

import structlog

from blixard.model.replicated.records import VmRecord
from blixard.model.start_order import has_turn, lowest_orders
from blixard.reconcile.host.autostart import earlier_remote_vms
from blixard.reconcile.host.power_progress import POLL_SECONDS, ProgressExchange
from blixard.reconcile.ports import ReconcilePorts

_log = structlog.get_logger(__name__)


class ClusterStartOrder:
    """Tells the autostart loop whether other nodes have earlier VMs to start.

    :param wait_seconds: how long missing nodes are awaited in total, from the first question.
    """

    def __init__(
        self, ports: ReconcilePorts, exchange: ProgressExchange, wait_seconds: float
    ) -> None:
        self._ports = ports
        self._exchange = exchange
        self._wait_seconds = wait_seconds
        self._give_up_at = math.inf
        self._ask_again_at = -math.inf
        self._awaited_nodes: list[str] = []
        self._first_nodes: dict[str, str] = {}
        self.awaited_vms: list[VmRecord] = []
        """The earlier VMs that other nodes had yet to finish at the last question."""

    def publish(self, orders: Collection[tuple[str, int]]) -> None:
        """Let other nodes wait for this node's VMs with these tenants and orders."""
        self._exchange.set_starting(orders)

    def failed_over_vms(self) -> list[VmRecord]:
        """Return the awaited VMs that have changed nodes. No autostart loop reports on these."""
        vms = self._ports.state().vms
        return [
            vms[uuid]
            for uuid, node in self._first_nodes.items()
            if uuid in vms and vms[uuid].node != node
        ]

    async def waiting_tenants(self, turns: Mapping[str, int]) -> set[str]:
        """Return the tenants whose next VMs must wait. Ask again after `POLL_SECONDS`.

        :param turns: the order that each tenant starts next.
        """
        state, clock = self._ports.state(), asyncio.get_running_loop().time
        turns = {tenant: order for tenant, order in turns.items() if order}
        if not turns:
            return set()
        if clock() < self._ask_again_at:
            return set(turns)
        self._give_up_at = min(self._give_up_at, clock() + self._wait_seconds)
        earlier = earlier_remote_vms(state, self._ports.node, turns)
        expected: dict[str, list[tuple[str, int]]] = {}
        for vm in earlier:
            expected.setdefault(vm.node, []).append((vm.owner, vm.spec.autostart_order))
        answers = await self._exchange.ask(sorted(expected))
        waiting, awaited = set[str](), []
        self.awaited_vms = []
        for node, places in sorted(expected.items()):
            if (progress := answers.get(node)) is None or not progress.knows_starts:
                orders = lowest_orders(places if clock() < self._give_up_at else ())
            else:
                orders = progress.lowest_starting_orders
            if late := {name for name, order in turns.items() if not has_turn(name, order, orders)}:
                waiting |= late
                awaited.append(node)
                self.awaited_vms += (
                    vm
                    for vm in earlier
                    if vm.node == node and vm.spec.autostart_order >= orders.get(vm.owner, math.inf)
                )
        if awaited and awaited != self._awaited_nodes:
            _log.info("waiting for earlier VMs on other nodes", orders=turns, nodes=awaited)
        self._awaited_nodes = awaited
        for vm in earlier:
            if vm.node in awaited:
                self._first_nodes.setdefault(vm.uuid, vm.node)
        self._ask_again_at = clock() + POLL_SECONDS if awaited else -math.inf
        return waiting
