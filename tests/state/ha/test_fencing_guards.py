"""The rules that keep a delayed or unfounded command from making a VM run twice."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import HaMode, LeaseState
from blixard.model.pool import PoolMount
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import (
    ArmVms,
    BanRenewals,
    DisarmVms,
    ExpireLease,
    LeaseRecord,
    LiftBan,
    ReleaseLease,
    RenewLease,
)
from blixard.model.replicated.handover import (
    BeginHandover,
    CancelHandover,
    ConfirmHandover,
    HandoverRecord,
)
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.replicated.records import Restoring, VmRecord, VmReport
from blixard.model.vm_recovery import FinishRecovery, RecoverVm
from blixard.state import failover
from blixard.state.ha import arming
from tests.support.clusters.records import (
    NOW_MS,
    ON_NAS,
    RUNNING,
    accepted,
    nas,
    old_disk,
    recovery,
    refusal,
    replica,
    state_with,
    unreachable,
    vm,
    volume,
)
from tests.support.storage.pools import with_safe_fencing

LEASE = LeaseRecord("n1", renewal=7, lease_ms=30_000, guard=True, watchdog_ms=15_000)
EXPIRED, BANNED = (replace(LEASE, state=kind) for kind in (LeaseState.EXPIRED, LeaseState.BANNED))
UNARMED = vm(spec={"ha": HaMode.RESTART}, standbys=(replica(),), **RUNNING)
ARMED = replace(UNARMED, armed_epoch=0)
SHARED_VM = replace(ARMED, root_location=ON_NAS, standbys=UNSET)
HANDOVER = HandoverRecord(1, 0, "", age_ms=0, stopped_at_ms=0, is_automatic=True)
FAILOVER = RecoverVm("web", expect_revision=1, node="n2")
AFTER_EXPIRY = replace(FAILOVER, expired_renewal=7)


@pytest.mark.parametrize(
    ("web", "requested", "recorded"),
    [
        (ARMED, (10_000, 15_000), (30_000, 15_000)),
        (ARMED, (30_000, 1), (30_000, 15_000)),
        (ARMED, (10_000, 0), (30_000, 0)),
        (UNARMED, (10_000, 5_000), (10_000, 5_000)),
    ],
)
def test_lease_and_watchdog_do_not_shrink_while_a_vm_is_armed(
    web: VmRecord, requested: tuple[int, int], recorded: tuple[int, int]
) -> None:
    body = RenewLease("n1", NOW_MS, lease_ms=requested[0], guard=True, watchdog_ms=requested[1])
    lease = accepted(state_with(web, LEASE), body).leases["n1"]
    assert (lease.lease_ms, lease.watchdog_ms) == recorded


@pytest.mark.parametrize(
    ("records", "body"),
    [
        pytest.param([], ExpireLease("n1", 7), id="expiry without a lease"),
        pytest.param([EXPIRED], ExpireLease("n1", 7), id="second expiry"),
        pytest.param([ARMED, LEASE], BanRenewals("n1", 6), id="ban after a renewal"),
        pytest.param([ARMED, EXPIRED], BanRenewals("n1", 7), id="ban of a fenced node"),
        pytest.param([UNARMED, LEASE], BanRenewals("n1", 7), id="ban without armed VMs"),
        pytest.param([BANNED], LiftBan("n1", 6), id="end of an earlier ban"),
        pytest.param([EXPIRED], LiftBan("n1", 7), id="end of a ban after the expiry"),
        pytest.param([UNARMED, EXPIRED], ArmVms({"web": 0}, 0), id="arming after the expiry"),
    ],
)
def test_outdated_lease_command_is_refused(records: list[object], body: c.Body) -> None:
    assert refusal(state_with(*records), body) is Code.CONFLICT


@pytest.mark.parametrize(
    ("records", "body"),
    [
        ([ARMED, LEASE], BanRenewals("n1", 7)),
        ([UNARMED, LEASE], ArmVms({"web": 0}, 0)),
        ([ARMED, LEASE], BeginHandover("web", 1, 0, "", is_automatic=True)),
        ([replace(ARMED, handover=replace(HANDOVER, is_fenced=True)), LEASE], FAILOVER),
        ([ARMED, EXPIRED], AFTER_EXPIRY),
    ],
)
def test_disarmed_cluster_takes_no_automatic_step(records: list[object], body: c.Body) -> None:
    assert refusal(state_with(*records), body) is None
    assert refusal(state_with(*records, ha_disarmed=True), body) is Code.CONFLICT


@pytest.mark.parametrize(
    "fields", [{"node": "n3"}, {"epoch": 1}, {"spec": vm().spec}, {"root_location": ON_NAS}]
)
def test_vm_that_the_guard_would_not_fence_is_not_armed(fields: dict[str, Any]) -> None:
    state = state_with(replace(UNARMED, **fields), LEASE)
    assert accepted(state, ArmVms({"web": 0, "deleted": 0}, 0)).vms["web"].armed_epoch is UNSET


@pytest.mark.parametrize("body", [DisarmVms(("web", "deleted")), ReleaseLease()])
def test_node_disarms_only_its_own_vms(body: c.Body) -> None:
    state = state_with(ARMED, LEASE)
    assert accepted(state, body, "n2").vms["web"].is_armed
    assert not accepted(state, body, "n1").vms["web"].is_armed


def test_restored_state_is_disarmed_if_it_was_or_if_it_has_a_highly_available_vm() -> None:
    assert arming.after_disaster_recovery(state_with(ARMED)).ha_disarmed
    assert arming.after_disaster_recovery(state_with(vm(), ha_disarmed=True)).ha_disarmed
    assert not arming.after_disaster_recovery(state_with(vm())).ha_disarmed


@pytest.mark.parametrize(
    ("records", "body"),
    [
        pytest.param([ARMED], AFTER_EXPIRY, id="no lease"),
        pytest.param([ARMED, LEASE], AFTER_EXPIRY, id="active lease"),
        pytest.param([ARMED, replace(EXPIRED, renewal=8)], AFTER_EXPIRY, id="later expiry"),
        pytest.param([UNARMED, EXPIRED], AFTER_EXPIRY, id="not armed"),
        pytest.param([replace(ARMED, spec=vm().spec), EXPIRED], AFTER_EXPIRY, id="HA turned off"),
        pytest.param([replace(ARMED, handover=HANDOVER)], FAILOVER, id="unconfirmed handover"),
        pytest.param([vm(standbys=(replica(checkpoint=""),))], FAILOVER, id="incomplete replica"),
        pytest.param([vm(node="n2", standbys=(replica(),))], FAILOVER, id="own node"),
        pytest.param(
            [SHARED_VM, EXPIRED, with_safe_fencing(nas(), PoolMount("nfs"))],
            AFTER_EXPIRY,
            id="unsafe pool",
        ),
    ],
)
def test_unfounded_failover_is_refused(records: list[object], body: RecoverVm) -> None:
    assert refusal(state_with(*records), body) is Code.CONFLICT


def test_shared_disks_fail_over_only_from_a_fenced_node() -> None:
    assert refusal(state_with(SHARED_VM, EXPIRED), FAILOVER) is Code.FAILED_PRECONDITION
    assert refusal(state_with(SHARED_VM, EXPIRED), AFTER_EXPIRY) is None


def test_automatic_failover_leaves_no_local_volume_behind() -> None:
    web = vm("web", "data", spec={"ha": HaMode.RESTART}, root_location=ON_NAS, armed_epoch=0)
    assert refusal(state_with(web, volume(), EXPIRED), AFTER_EXPIRY) is Code.CONFLICT
    state = accepted(state_with(web, volume(file_location=ON_NAS), EXPIRED), AFTER_EXPIRY)
    assert state.volumes["data"].node == "n2"


@pytest.mark.parametrize(
    ("fields", "node", "is_usable"),
    [
        ({}, "n2", True),
        ({}, "n1", False),
        ({}, "n3", False),
        ({"report": VmReport()}, "n2", False),
        ({"report": VmReport(), "epoch": 1}, "n2", True),
        ({"clone_of": "source"}, "n2", False),
    ],
)
def test_only_another_node_of_the_pool_takes_over_a_finished_disk(
    fields: dict[str, Any], node: str, is_usable: bool
) -> None:
    source = failover.replica_on(state_with(nas(("n1", "n2"))), replace(SHARED_VM, **fields), node)
    assert (source is not None) is is_usable


@pytest.mark.parametrize(
    "fields", [{"revision": 2}, {"since_ms": 1}, {"deleting": True}, {"handover": HANDOVER}]
)
def test_handover_does_not_kill_a_guest_that_has_changed(fields: dict[str, Any]) -> None:
    begin = BeginHandover(
        "web", expect_revision=1, expect_since_ms=0, reason="", is_automatic=False
    )
    assert refusal(state_with(vm()), begin) is None
    assert refusal(state_with(vm(**fields)), begin) is Code.CONFLICT


@pytest.mark.parametrize("body", [ConfirmHandover("web", id=0), CancelHandover("web", id=0)])
def test_command_of_an_earlier_handover_is_refused(body: c.Body) -> None:
    assert refusal(state_with(vm()), body) is Code.CONFLICT
    assert refusal(state_with(vm(handover=HANDOVER)), body) is Code.CONFLICT


def test_handover_does_not_vouch_for_other_old_disks() -> None:
    others = (
        old_disk(id="earlier", node="n1"),
        old_disk(id="other VM", node="n1", vm="db", paths=()),
        old_disk(id="other node", node="n3", paths=()),
    )
    web = replace(ARMED, handover=replace(HANDOVER, is_fenced=True))
    state = accepted(state_with(web, LEASE, *others), FAILOVER)
    assert len(state.old_disks) == 4
    assert {key for key, old in state.old_disks.items() if not old.handed_over} == {
        old.id for old in others
    }


def test_unfinished_failover_allows_one_handover() -> None:
    begin = BeginHandover("web", 1, 0, "", is_automatic=False)
    state = accepted(state_with(vm(recovery=recovery(awaits_takeover=True))), begin)
    assert refusal(state, replace(begin, expect_revision=2)) is Code.CONFLICT
    restoring = vm(restoring=Restoring("restore", "store", "b1"))
    assert refusal(state_with(restoring), begin) is Code.CONFLICT


def test_renewal_of_an_earlier_turn_is_refused_only_after_a_shutdown() -> None:
    state, renewal = state_with(ARMED, LEASE), RenewLease("n1", NOW_MS, 30_000, turn=0)
    assert refusal(accepted(state, DisarmVms(())), renewal) is None
    assert refusal(accepted(state, ReleaseLease(host_shuts_down=True)), renewal) is Code.CONFLICT


def test_unknown_node_gets_no_lease() -> None:
    assert refusal(state_with(), RenewLease("n9", NOW_MS, 30_000), "n9") is Code.NOT_FOUND


def test_vm_does_not_fail_over_to_an_unreachable_node() -> None:
    state = state_with(ARMED, EXPIRED, unreachable("n2"))
    assert refusal(state, AFTER_EXPIRY) is Code.FAILED_PRECONDITION


def test_takeover_finishes_once_and_only_for_its_epoch() -> None:
    state = accepted(state_with(SHARED_VM, EXPIRED), AFTER_EXPIRY)
    finish = FinishRecovery("web", epoch=1, copy_at_ms=NOW_MS)
    assert refusal(state, replace(finish, epoch=0), "n2") is Code.CONFLICT
    state = accepted(state, finish, "n2")
    assert not state.vms["web"].recovering
    assert refusal(state, finish, "n2") is Code.CONFLICT


def test_node_that_is_no_member_gets_no_lease() -> None:
    state = state_with(members={"n1": MemberRecord(name="n1", id=1, role=MemberRole.VOTER)})
    assert refusal(state, RenewLease("n1", NOW_MS, 30_000)) is None
    assert refusal(state, RenewLease("n2", NOW_MS, 30_000)) is Code.NOT_FOUND


def test_unconfirmed_handover_does_not_hide_the_lag_of_a_replica() -> None:
    web = replace(ARMED, handover=HANDOVER, standbys=(replica(taken_at_ms=1),))
    assert refusal(state_with(web, replace(EXPIRED, renewed_at_ms=1)), AFTER_EXPIRY) is None
    late = replace(EXPIRED, renewed_at_ms=1000 * NOW_MS)
    assert refusal(state_with(web, late), AFTER_EXPIRY) is Code.CONFLICT
