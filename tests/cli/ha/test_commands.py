"""``blixard cluster ha``, and the options and status rows of VMs with high availability."""

from __future__ import annotations

import pytest

from blixard.cli.ha import commands
from blixard.cli.views.ha import details
from blixard.model import requests as r
from blixard.model.ha import HaMode, OnCrash
from blixard.services.views import ha as views
from blixard.services.views import records
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.clusters.ha_model import HaCluster

STATUS = """\
 cluster  armed
 voters   3

 NODE  LEASE   ARMED VMS  FENCING
 n1    active  2          watchdog, 15 s
 n2    active  0          watchdog, 15 s
 n3    active  0          watchdog, 15 s

 VM   NODE  STATE        ARMED  DETAILS
 db   n1    unprotected  yes    the newest replica lags by 200 s, which exceeds max_loss (150 s)
 web  n1    protected    yes    would fail over to n2 and lose 12 s
"""
PLAN = """\
 WITHOUT  VM   FAILS OVER TO  LOSES  TAKES  NOTE
 n1       db   -              -      -      the newest replica lags by 200 s, which exceeds max_loss (150 s)
 n1       web  n2             12 s   52 s   -

 without n1:  no failover for db
 without n2:  no running VM is affected
 without n3:  no running VM is affected
"""  # noqa: E501


@pytest.fixture
def model() -> HaCluster:
    model = HaCluster()
    for name, lag in (("web", 12), ("db", 200)):
        model.add_vm(name)
        model.replicate(name, n2=lag)
    return model


def status_of(model: HaCluster, *, armed: bool = True, changed: bool = False) -> r.HaStatusReply:
    state = model.state
    return r.HaStatusReply(
        armed=armed,
        voters=3,
        nodes=tuple(views.node_ha(state, node) for node in model.names),
        vms=views.host_loss(state, "n1", model.now_ms).vms,
        changed=changed,
    )


async def test_status_and_plan_say_why_a_vm_is_unprotected(
    run: Run, cluster: ApiNode, model: HaCluster
) -> None:
    cluster.answer("GetHaStatus", status_of(model))
    cluster.answer("PlanHa", r.HaPlanReply(losses=views.host_losses(model.state, model.now_ms)))
    assert await run("cluster", "ha", "status") == (0, STATUS, "")
    assert await run("cluster", "ha", "plan") == (0, PLAN, "")
    await run("cluster", "ha", "plan", "--without", "n2")
    assert cluster.calls[-1].request == r.PlanHaRequest(without="n2")


async def test_disarm_waits_for_the_nodes_and_names_those_that_are_still_armed(
    run: Run, cluster: ApiNode, model: HaCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.answer("SetHaArmed", status_of(model, armed=False, changed=True))
    cluster.answer("GetHaStatus", status_of(HaCluster(), armed=False))
    assert await run("cluster", "ha", "disarm") == (0, "high availability is disarmed\n", "")
    assert cluster.names() == ["SetHaArmed", "GetHaStatus"]
    monkeypatch.setattr(commands, "_DISARM_SECONDS", -1)
    late = await run("cluster", "ha", "disarm")
    assert (late.code != 0, "n1 has not disarmed its VMs" in late.err) == (True, True)
    assert (await run("cluster", "ha", "disarm", "--no-wait")).code == 0
    cluster.answer("SetHaArmed", status_of(model))
    assert (await run("cluster", "ha", "arm")).out == "high availability is already armed\n"


async def test_update_sends_the_settings(run: Run, cluster: ApiNode, model: HaCluster) -> None:
    for method in ("GetVmStatus", "UpdateVm"):
        cluster.answer(method, r.VmReply(vm=records.vm(model.vm(), model.state)))
    await run(
        "vm", "update", "web1", "--ha", "restart", "--max-loss", "5m", "--on-crash", "restart"
    )
    request = cluster.calls[-1].request
    assert set(request.update_mask) == {"ha", "max_loss_seconds", "on_crash"}
    spec = request.spec
    assert (spec.ha, spec.max_loss_seconds, spec.on_crash) == (HaMode.RESTART, 300, OnCrash.RESTART)


def test_vm_status_shows_the_settings_and_the_state(model: HaCluster) -> None:
    model.add_vm("plain", ha=HaMode.NONE)
    assert not list(details(records.vm(model.vm("plain"), model.state)))
    rows = dict(details(records.vm(model.vm("db"), model.state)))
    assert rows["ha"] == "restart, max loss 150 s"
    assert rows["ha state"].startswith("unprotected: the newest replica lags by")


async def test_plan_names_the_vms_without_high_availability(run: Run, cluster: ApiNode) -> None:
    model = HaCluster()
    model.add_vm("web")
    model.replicate("web", n2=12)
    model.add_vm("dev", ha=HaMode.NONE)
    loss = views.host_loss(model.state, "n1", model.now_ms)
    assert (loss.survives, loss.vms_without_ha) == (True, ("dev",))
    cluster.answer("PlanHa", r.HaPlanReply(losses=(loss,)))
    _, output, _ = await run("cluster", "ha", "plan")
    assert "stays down: no high availability" in output
    assert output.endswith("without n1:  no failover for dev\n")
