"""The RPCs of high availability, on a single node."""

from __future__ import annotations

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.standby import Protect
from tests.support.clusters.in_process_node import InProcessNode


async def test_disarming_is_idempotent_and_a_dry_run_changes_nothing(node: InProcessNode) -> None:
    async def disarm(*, dry_run: bool = False) -> tuple[bool, bool, bool]:
        request = r.SetHaArmedRequest(disarm=True, dry_run=dry_run)
        reply = await node.call("ClusterService/SetHaArmed", request)
        return reply.armed, reply.changed, node.state.ha_disarmed

    assert await disarm(dry_run=True) == (False, True, False)
    assert await disarm() == (False, True, True)
    assert await disarm() == (False, False, True)
    status = await node.call("ClusterService/GetHaStatus", r.GetHaStatusRequest())
    assert "blixard cluster ha arm" in status.message


async def test_single_node_refuses_ha_and_would_not_survive(node: InProcessNode) -> None:
    with pytest.raises(BlixardError, match="add a host or a witness") as caught:
        await node.apply("web1", image="tiny:1", ha=HaMode.RESTART, protect=Protect(copies=1))
    assert (caught.value.reason, caught.value.field) == (Reason.HA_NEEDS_VOTERS, "spec.ha")
    plan = await node.call("ClusterService/PlanHa", r.PlanHaRequest())
    assert (plan.survives, [loss.keeps_quorum for loss in plan.losses]) == (False, [False])
    with pytest.raises(BlixardError, match="there is no node n9") as caught:
        await node.call("ClusterService/PlanHa", r.PlanHaRequest(without="n9"))
    assert caught.value.code is Code.NOT_FOUND
