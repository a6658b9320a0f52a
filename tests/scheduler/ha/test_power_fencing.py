"""On a pool whose locks cannot fence, a VM fails over only after its host's BMC has said "off"."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.ha import FencedBy, HaMode, HaState, LeaseState, VmHa
from blixard.model.operation import OperationState
from blixard.model.pool import PoolFencing
from blixard.model.problem import ProblemKind
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import BmcSettings, BmcState, DropBmc, PutBmc, ReportBmcCheck
from blixard.model.replicated.ha import BanRenewals, ExpireLease, LiftBan, RenewLease
from blixard.model.replicated.handover import ConfirmHandover
from blixard.model.replicated.secret import Sealed
from blixard.model.vm import VmState
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.ha.expiry import plan_bmc_queries
from blixard.scheduler.ha.handover import begin_command
from blixard.scheduler.ha.migration_gap import migration_warnings
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.services.views.ha import vm_ha
from blixard.state.ha.requirements import arming_blocker
from blixard.state.pools import power_fencing
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from tests.scheduler.ha.test_turning_on import planned
from tests.services.problems.world import World
from tests.support.migration.operations import migration_record
from tests.support.storage.pools import NFS3, NFS4, OCFS2, with_safe_fencing

UNCONFIRMED = "the BMC of node n1 has not confirmed that the host is off"


class San(World):
    """Has the VM ``db`` on OCFS2 and the replicated VM ``web``, both on ``n1``, which has a BMC."""

    def __init__(self, size: int = 3) -> None:
        super().__init__(size)
        self.add_pool_vm("db")
        self.put("pools", "nas", with_safe_fencing(self.state.pools["nas"], OCFS2))
        self.set_bmc("n1")

    def set_bmc(
        self, node: str, state: BmcState = BmcState.VERIFIED, *, power_off: bool = True
    ) -> None:
        password = Sealed(key_id="", wrapped_key=b"", box=b"", fingerprint="")
        self.commit(PutBmc(node, BmcSettings(power_off=power_off), password, revision="1"))
        self.commit(ReportBmcCheck(node, revision="1", state=state, hardware_id=node))

    def renewal(self, node: str = "n1") -> int:
        return self.state.leases[node].renewal

    def confirmation(self, node: str = "n1") -> ExpireLease:
        return ExpireLease(node, self.renewal(node), FencedBy.BMC)

    def may_power_off(self) -> list[bool]:
        queries = plan_bmc_queries(self.state, self.watch, self.timings)
        return [query.may_power_off for query in queries]

    def blocker(self) -> str:
        return arming_blocker(self.state, self.vm("db"), self.now_ms)

    def failover(self) -> RecoverVm:
        revision = self.vm("db").revision
        return RecoverVm("db", expect_revision=revision, node="n2", expired_renewal=self.renewal())


def status(san: San, name: str) -> VmHa:
    found = vm_ha(san.vm(name), san.state, san.now_ms)
    assert found is not None
    return found


@pytest.fixture
def san() -> San:
    return San()


def test_a_vm_needs_a_verified_bmc_that_may_cut_the_power(san: San) -> None:
    def accepts_new_vm() -> bool:
        try:
            planned(san, "new", ha=HaMode.RESTART, pool="nas")
        except BlixardError as error:
            assert "only a power-off fences" in error.message
            return False
        return True

    for node in san.names:
        san.set_bmc(node)
    assert (san.blocker(), status(san, "db").state) == ("", HaState.PROTECTED)
    assert accepts_new_vm() and not san.problems()
    for node in san.names:
        san.set_bmc(node, power_off=False)
    assert "may not cut the power" in san.blocker() and not accepts_new_vm()
    (problem,) = san.problems()
    assert (problem.kind, "power_off" in problem.remedy) == (ProblemKind.POOL_UNSAFE_FOR_HA, True)
    san.set_bmc("n1", BmcState.UNREACHABLE)
    assert "not verified" in san.blocker()
    san.commit(DropBmc("n1"))
    assert "has no BMC" in san.blocker()
    assert status(san, "db").state is HaState.UNPROTECTED


def test_a_bmc_does_not_make_an_unsafe_nfs_mount_or_an_unfinished_upgrade_safe(san: San) -> None:
    pool, upgraded = san.state.pools["nas"], san.state
    assert power_fencing.verdict(upgraded, pool, "n1").fencing is PoolFencing.SAFE
    san.state = replace(upgraded, level=RELEASE_0_20_LEVEL - 1)
    assert power_fencing.verdict(san.state, pool, "n1").fencing is PoolFencing.UNSAFE
    assert "fencing is not known to work" in san.blocker()
    san.state = upgraded
    san.put("pools", "nas", with_safe_fencing(pool, NFS3))
    assert "NFS 3" in san.blocker()


def test_a_target_with_another_kind_of_mount_is_not_used(san: San) -> None:
    pool = san.state.pools["nas"]
    reports = with_safe_fencing(pool, NFS4).reports | {"n1": pool.reports["n1"]}
    san.put("pools", "nas", replace(pool, reports=reports))
    assert "the same file system" in san.blocker()


def test_without_a_confirmation_only_the_replicated_vm_fails_over(san: San) -> None:
    san.lose("n1")
    san.run(45)
    assert san.may_power_off() == [False]
    san.run(10)
    assert (san.vm("web").node, san.may_power_off()) == ("n2", [True])
    assert status(san, "db").state is HaState.FAILING_OVER
    assert san.seconds_until_failover("db") is None
    assert san.propose(san.failover()).message == UNCONFIRMED

    (problem,) = (found for found in san.problems() if found.subject == "vm/db")
    assert problem.detail.startswith(UNCONFIRMED)
    assert "'blixard vm recover db' (add --host-is-off" in problem.remedy

    san.commit(san.confirmation())
    san.commit(DropBmc("n1"))
    assert not san.may_power_off()
    assert san.seconds_until_failover("db") == 1


def test_a_host_without_a_watchdog_gets_the_manual_command_too(san: San) -> None:
    san.lose("n1")
    san.renew("n1", watchdog_ms=0)
    san.run(100)
    for name in ("db", "web"):
        assert status(san, name).state is HaState.WAITING
        assert status(san, name).message.startswith(UNCONFIRMED)


def test_the_power_stays_on_once_no_vm_needs_the_power_off(san: San) -> None:
    san.lose("n1")
    san.run(60)
    san.commit(RecoverVm("db", expect_revision=san.vm("db").revision, node="n2", host_is_off=True))
    assert not san.may_power_off()
    assert san.propose(BanRenewals("n1", san.renewal())).code is Code.CONFLICT


def test_a_confirmation_ends_with_the_next_sign_of_life(san: San) -> None:
    san.lose("n1")
    delayed = san.confirmation()
    san.commit(delayed)
    san.fail("n1")
    assert san.propose(delayed).code is Code.CONFLICT
    assert san.seconds_until_failover("db", limit=200) is None


def test_a_ban_keeps_the_expiry_and_outlives_a_change_of_the_leader(san: San) -> None:
    san.change_vm("web", spec=replace(san.vm("web").spec, autostart_order=2))
    san.lose("n1")
    san.run(55)
    assert san.vm("web").node == "n1", "the VM waits for db in the start order"
    san.commit(BanRenewals("n1", san.renewal()))
    assert san.propose(RenewLease("n1", san.now_ms, 30_000)).code is Code.FAILED_PRECONDITION
    assert san.propose(ExpireLease("n1", san.renewal())).code is Code.CONFLICT
    assert san.seconds_until_failover("web", limit=60)
    assert san.state.leases["n1"].state is LeaseState.BANNED

    san.watch = LeaseWatch()
    san.run(1)
    assert san.state.leases["n1"].state is LeaseState.EXPIRED
    san.run(200)
    assert (san.vm("db").node, san.may_power_off()) == ("n1", [True])
    san.commit(BanRenewals("n1", san.renewal()))
    san.commit(san.confirmation())
    assert san.propose(LiftBan("n1", san.renewal())).code is Code.CONFLICT
    assert san.seconds_until_failover("db") == 1


def test_a_second_failure_needs_the_confirmation_of_the_second_host() -> None:
    san = San(7)
    san.lose("n1")
    san.commit(san.confirmation())
    san.run(1)
    second = san.vm("db").node
    assert "has no BMC" in san.blocker()
    san.set_bmc(second)
    san.report("db", VmState.RUNNING)
    san.commit(san.arming("db"), second)
    san.lose(second)
    assert san.seconds_until_failover("db", limit=200) is None
    san.commit(san.confirmation(second))
    assert san.seconds_until_failover("db") == 1


def test_a_handover_does_not_replace_the_power_off(san: San) -> None:
    san.report_health("n1", hypervisor="libvirtd does not respond")
    san.report("db", VmState.FAILED)
    assert san.seconds_until_failover("db", limit=200) is None
    assert "only a power-off of host n1" in status(san, "db").message

    san.commit(begin_command(san.state, san.vm("db"), is_automatic=True))
    vm = san.vm("db")
    assert vm.current_handover
    san.commit(ConfirmHandover(uuid="db", id=vm.current_handover.id), "n1")
    assert san.propose(RecoverVm("db", expect_revision=vm.revision, node="n2")).message == (
        UNCONFIRMED
    )


def test_an_interrupted_migration_and_a_deletion_wait_for_the_confirmation(san: San) -> None:
    san.add_pool_vm("old")
    san.change_vm("old", deleting=True)
    migration = migration_record("1", "db", source="n1", target="n2")
    san.commit(c.BeginMigration(operation=migration, expect_revision=san.vm("db").revision))
    seen, state = OperationState.PREPARING, OperationState.TRANSFERRING
    san.commit(c.AdvanceOperation(id="1", seen=seen, state=state, arrived=True), "n2")
    san.lose("n1")
    san.run(200)
    resolve = c.ResolveOperation(id="1", expired_renewal=san.renewal())
    assert san.propose(resolve).message == UNCONFIRMED
    assert (san.vm("db").node, san.vm("old").node) == ("n1", "n1")
    san.commit(san.confirmation())
    san.run(1)
    assert san.vm("db").node == "n2" and san.vm("old").node != "n1"


def test_a_migration_and_a_drain_warn_of_a_target_without_a_bmc(san: San) -> None:
    migration = migration_record("1", "db", source="n1", target="n2")
    (warning,) = migration_warnings(san.state, migration)
    assert "does not cover VM db on node n2" in warning and "has no BMC" in warning
    assert "has no BMC" in str(plan_drain(san.state, "n1", BatchOptions()))
    san.set_bmc("n2")
    assert not list(migration_warnings(san.state, migration))


def test_the_forecast_includes_the_power_off(san: San) -> None:
    assert status(san, "db").failover_seconds > status(san, "web").failover_seconds
