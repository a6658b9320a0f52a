"""Client methods that cordon, drain and rebalance nodes."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls
from blixard.model import requests as r
from blixard.model.operation import Unmovable


class NodeCalls(Calls):
    """AsyncClient's methods for cordon, drain and rebalance.

    A method that migrates several VMs starts an operation. Track the operation with
    `wait_operation` or `follow_operation`, and cancel it with `cancel_operation`.
    """

    async def cordon_node(
        self, name: str, *, reason: str = "", admitted_vms: Sequence[str] = ()
    ) -> r.NodeReply:
        """Cordon a node, so that no VM is placed or started on the node.

        `reason` is free text for operators. `admitted_vms` names the VMs that are exempt.
        """
        request = r.CordonNodeRequest(name=name, reason=reason, admitted_vms=tuple(admitted_vms))
        return await self._unary(request, r.NodeReply)

    async def uncordon_node(self, name: str) -> r.NodeReply:
        """Uncordon a node, and restart the VMs that its drain shut down.

        A drain of the node that is in progress ends. An unstable host is trusted again.
        """
        return await self._unary(r.UncordonNodeRequest(name=name), r.NodeReply)

    async def drain_node(
        self,
        name: str,
        *,
        reason: str = "",
        unmovable: Unmovable = Unmovable.REFUSE,
        at_once: int = 0,
        deadline_seconds: float = 0.0,
        force: bool = False,
        all_vms: bool = False,
        dry_run: bool = False,
    ) -> r.PlanReply:
        """Cordon a node, and start migrating its VMs to other nodes.

        The reply has the new operation. If the node is already being drained, the reply has the
        existing operation, and `changed` is False. The reply has no operation if no guest is
        running on the node.

        :param unmovable: what to do with a VM that cannot migrate; REFUSE rejects the drain.
        :param at_once: the number of concurrent migrations; 0 uses the nodes' settings.
        :param deadline_seconds: the drain fails if it takes longer; 0 for no deadline.
        :param force: migrate even if advisory checks fail.
        :param all_vms: also migrate stopped VMs.
        :param dry_run: only return the plan, as an operation without an ID.
        :raises BlixardError: FAILED_PRECONDITION, listing each VM that cannot migrate.
        """
        request = r.DrainNodeRequest(
            name=name,
            reason=reason,
            unmovable=unmovable,
            at_once=at_once,
            deadline_seconds=deadline_seconds,
            force=force,
            all_vms=all_vms,
            dry_run=dry_run,
        )
        return await self._unary(request, r.PlanReply)

    async def return_vms(
        self,
        name: str,
        *,
        which: r.Returning = r.Returning.PINNED,
        uncordon: bool = False,
        at_once: int = 0,
        deadline_seconds: float = 0.0,
        dry_run: bool = False,
    ) -> r.PlanReply:
        """Start migrating VMs back to a node.

        By default, a VM migrates back only if `name` is its home node (the node on which the VM was
        explicitly placed). If `which` is ALL, the VMs that left during the node's last drains also
        return. VMs that cannot return are listed in the operation's notes, and stay on their
        current node.

        The call is rejected if the node is cordoned, unless `uncordon` is set. The other parameters
        are as for `drain_node`.
        """
        request = r.ReturnVmsRequest(
            name=name,
            which=which,
            uncordon=uncordon,
            at_once=at_once,
            deadline_seconds=deadline_seconds,
            dry_run=dry_run,
        )
        return await self._unary(request, r.PlanReply)

    async def balance_cluster(
        self,
        *,
        moves: int = 0,
        at_once: int = 0,
        deadline_seconds: float = 0.0,
        dry_run: bool = False,
        by_load: bool = False,
    ) -> r.PlanReply:
        """Start migrating VMs to even out the load across the nodes.

        The reply has no operation if no migration is needed. The other parameters are as for
        `drain_node`.

        :param moves: the maximum number of migrations; 0 allows as many as improve the balance.
        :param by_load: relieve the nodes with a sustained high CPU or memory usage, instead of
            evening out the allocated memory.
        """
        request = r.BalanceClusterRequest(
            moves=moves,
            at_once=at_once,
            deadline_seconds=deadline_seconds,
            dry_run=dry_run,
            by_load=by_load,
        )
        return await self._unary(request, r.PlanReply)

    async def balancing_status(self) -> r.BalancingStatusReply:
        """Return the nodes' load, and the migrations that load balancing recommends or has made."""
        return await self._unary(r.GetBalancingStatusRequest(), r.BalancingStatusReply)
