"""The rules for leases and arming, and the conditions of an automatic failover."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.ha import FencedBy, HaMode, LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.replicated.members import MemberRole
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.audit import describe
from blixard.state.nodes.force_new_cluster import with_single_member
from tests.support.clusters.ha_model import HaCluster


@pytest.fixture
def cluster() -> HaCluster:
    cluster = HaCluster()
    cluster.add_vm()
    return cluster


def expiry(cluster: HaCluster, fenced_by: FencedBy = FencedBy.LEASE) -> ha.ExpireLease:
    return ha.ExpireLease(
        node="n1", renewal=cluster.state.leases["n1"].renewal, fenced_by=fenced_by
    )


def failover(cluster: HaCluster) -> c.RecoverVm:
    return c.RecoverVm(
        uuid="web",
        expect_revision=cluster.vm().revision,
        node="n2",
        expired_renewal=cluster.state.leases["n1"].renewal,
    )


def test_failover_needs_an_expiry_keeps_the_old_disk_and_disarms_the_vm(cluster: HaCluster) -> None:
    assert cluster.propose(failover(cluster)).code is Code.CONFLICT
    cluster.commit(expiry(cluster))
    cluster.commit(failover(cluster))
    assert (cluster.vm().node, cluster.vm().is_armed) == ("n2", False)
    assert not cluster.state.armed_by_node
    assert [disk.node for disk in cluster.state.old_disks.values()] == ["n1"]


def test_renewal_refuses_an_earlier_decision_and_cancels_an_expiry(cluster: HaCluster) -> None:
    late_expiry = expiry(cluster)
    cluster.renew("n1")
    assert cluster.propose(late_expiry).code is Code.CONFLICT
    cluster.commit(expiry(cluster))
    late_failover = failover(cluster)
    cluster.renew("n1")
    assert cluster.propose(late_failover).code is Code.CONFLICT
    cluster.commit(expiry(cluster))
    assert cluster.propose(late_failover).code is Code.CONFLICT, "it refers to the first expiry"


def test_arming_refuses_an_expiry_that_was_decided_before(cluster: HaCluster) -> None:
    late_expiry = expiry(cluster)
    cluster.add_vm("db")
    assert cluster.propose(late_expiry).code is Code.CONFLICT


@pytest.mark.parametrize("disarming", [ha.DisarmVms(uuids=("web",)), ha.ReleaseLease()])
def test_delayed_arming_does_not_undo_a_disarming(cluster: HaCluster, disarming: c.Body) -> None:
    delayed = cluster.arming()
    cluster.commit(disarming, "n1")
    cluster.renew("n1")
    assert cluster.propose(delayed, "n1").code is Code.CONFLICT
    cluster.commit(expiry(cluster))
    assert cluster.propose(failover(cluster)).message == "VM web is not armed"


def test_node_arms_and_disarms_only_its_own_vms_with_ha(cluster: HaCluster) -> None:
    cluster.add_vm("plain", ha=HaMode.NONE)
    cluster.commit(ha.DisarmVms(uuids=("web", "gone")), "n2")
    assert (cluster.vm().is_armed, cluster.vm("plain").is_armed) == (True, False)
    cluster.commit(ha.DisarmVms(uuids=("web",)), "n1")
    cluster.commit(ha.ArmVms(epochs={"web": 0}, turn=1), "n2")
    cluster.commit(ha.ArmVms(epochs={"web": 1}, turn=1), "n1")
    assert cluster.vm().armed_epoch is UNSET


def test_host_shutdown_keeps_vms_armed(cluster: HaCluster) -> None:
    cluster.commit(ha.ReleaseLease(host_shuts_down=True), "n1")
    assert (cluster.vm().is_armed, cluster.state.leases["n1"].state) == (True, LeaseState.SHUT_DOWN)


@pytest.mark.parametrize("lacking", [{"watchdog_ms": 0}, {"guard": False}])
def test_only_a_bmc_expires_a_node_that_cannot_fence_itself(
    cluster: HaCluster, lacking: dict[str, object]
) -> None:
    cluster.renew("n1", **lacking)
    assert cluster.propose(expiry(cluster)).code is Code.FAILED_PRECONDITION
    cluster.commit(expiry(cluster, FencedBy.BMC))


def test_lease_is_not_shortened_while_a_vm_is_armed(cluster: HaCluster) -> None:
    cluster.renew("n1", lease_ms=3000, watchdog_ms=1000)
    assert cluster.state.leases["n1"].fenced_after_ms == 45_000
    cluster.commit(ha.ReleaseLease(), "n1")
    cluster.renew("n1", lease_ms=3000, watchdog_ms=1000)
    assert cluster.state.leases["n1"].fenced_after_ms == 4000


def test_ban_refuses_signs_of_life_until_it_is_lifted(cluster: HaCluster) -> None:
    renewal = cluster.state.leases["n1"].renewal
    assert cluster.propose(ha.BanRenewals(node="n1", renewal=renewal - 1)).code is Code.CONFLICT
    cluster.commit(ha.BanRenewals(node="n1", renewal=renewal))
    for body in (ha.RenewLease(node="n1", sent_at_ms=1, lease_ms=1), ha.ReleaseLease()):
        assert cluster.propose(body, "n1").reason == Reason.LEASE_BANNED
    cluster.commit(ha.LiftBan(node="n1", renewal=renewal))
    cluster.renew("n1")


def test_rule_refuses_a_replica_that_was_too_old_at_the_last_renewal(cluster: HaCluster) -> None:
    cluster.replicate(n2=151)
    cluster.commit(expiry(cluster))
    assert "older than max_loss" in cluster.propose(failover(cluster)).message
    cluster.replicate(n2=150)
    cluster.now_ms += 3_600_000  # The time that the host is down loses nothing.
    cluster.commit(failover(cluster))


def test_turning_ha_off_refuses_a_failover_in_flight(cluster: HaCluster) -> None:
    cluster.commit(expiry(cluster))
    cluster.commit(ha.SetHaArmed(armed=False))
    assert cluster.propose(failover(cluster)).code is Code.CONFLICT
    cluster.commit(ha.SetHaArmed(armed=True))
    spec = replace(cluster.vm().spec, ha=HaMode.NONE)
    cluster.commit(c.ChangeVm(uuid="web", expect_revision=cluster.vm().revision, spec=spec))
    assert cluster.propose(failover(cluster)).code is Code.CONFLICT


def test_disaster_recovery_disarms_the_cluster_and_its_vms(cluster: HaCluster) -> None:
    state = with_single_member(cluster.state, "n2", 2)
    assert (state.ha_disarmed, len(state.leases), state.vms["web"].is_armed) == (True, 0, False)
    assert not with_single_member(HaCluster().state, "n2", 2).ha_disarmed


def test_removed_node_has_no_lease(cluster: HaCluster) -> None:
    cluster.commit(c.ChangeMember(name="n1", role=MemberRole.LEARNER))
    cluster.commit(c.RemoveMember(name="n1", id=1, data_lost=True))
    assert (
        cluster.propose(ha.RenewLease(node="n1", sent_at_ms=1, lease_ms=1)).code is Code.NOT_FOUND
    )
    assert sorted(cluster.state.leases) == ["n2", "n3"]


def test_snapshot_keeps_leases_arming_and_the_switch(cluster: HaCluster) -> None:
    cluster.commit(ha.SetHaArmed(armed=False))
    decoded = codec.decode(codec.encode(cluster.state))
    assert (decoded.leases, decoded.vms) == (cluster.state.leases, cluster.state.vms)
    assert (decoded.ha_disarmed, decoded.armed_by_node) == (True, cluster.state.armed_by_node)


def test_expiry_and_failover_are_audited_and_renewals_are_not(cluster: HaCluster) -> None:
    def audited(body: c.Body) -> tuple[str, ...]:
        before, command = cluster.state, cluster.command(body)
        cluster.state, outcome = apply(before, command)
        event = describe(before, command, cluster.state, outcome)
        return () if event is None else (event.method, event.resource, *event.fields)

    assert audited(ha.RenewLease(node="n2", sent_at_ms=1, lease_ms=1)) == ()
    assert audited(expiry(cluster)) == ("expire_lease", "node/n1", "fenced_by=lease")
    assert audited(failover(cluster))[:5] == (
        "recover_vm", "vm/web", "from=n1", "to=n2", "lease_expired=n1",
    )  # fmt: skip
