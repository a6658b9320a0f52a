"""A highly available VM leaves a node on which its network has lost its uplink."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.balancing import BalancingMigration
from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode, HaState
from blixard.model.operation import MigrationWay, OperationRecord, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import SetHaArmed
from blixard.model.replicated.health import LinkFault, LinkRole
from blixard.model.vm import NicSpec
from blixard.reconcile.ha.handover import needs_reset
from blixard.reconcile.host.uplink_history import STABLE_SECONDS, UplinkHistory
from blixard.scheduler.drain.balance_plan import plan_automatic_migration
from blixard.scheduler.ha.lost_network import MIGRATIONS_PER_NODE_MAX
from blixard.state import codec
from tests.scheduler.ha.test_unhealthy_hosts import status
from tests.support.clusters.ha_model import HaCluster


class Lan(HaCluster):
    """Three nodes with the network lan. A migration makes no progress, but can be cancelled."""

    def __init__(self) -> None:
        super().__init__()
        nodes = self.state.nodes
        for name, node in self.state.nodes.items():
            nodes = nodes.insert(name, replace(node, networks=("lan",)))
        self.state = replace(self.state, nodes=nodes)

    def nics(self) -> tuple[NicSpec, ...]:
        return (NicSpec(network="lan", mac=f"52:54:00:00:00:{len(self.state.vms):02x}"),)

    def report_uplink(self, *nodes: str, is_lost: bool = True, losses: int = 1) -> None:
        for node in nodes:
            self.report_health(
                node,
                networks={"lan": "no uplink: restore it"} if is_lost else {},
                lost_uplinks=("lan",) if is_lost else UNSET,
                uplink_losses={"lan": losses},
            )

    def migrations(self) -> list[OperationRecord]:
        return [operation for operation in self.state.operations.values() if not operation.ended]

    def end(self, migration: OperationRecord, end: OperationState) -> None:
        step = c.AdvanceOperation(
            id=migration.id, seen=migration.state, state=end, turn=migration.turn
        )
        self.commit(step, migration.source)

    def _act_as_nodes(self) -> None:
        for migration in self.migrations():
            if migration.cancel:
                self.end(migration, OperationState.CANCELLED)
        super()._act_as_nodes()


@pytest.fixture(params=["pool", "replica"])
def cluster(request: pytest.FixtureRequest) -> Lan:
    cluster = Lan()
    if request.param == "pool":
        cluster.add_pool_vm(nics=cluster.nics())
    else:
        cluster.add_vm(replicas="n2 n3", nics=cluster.nics())
    return cluster


def test_vm_migrates_live_to_a_node_with_the_network(cluster: Lan) -> None:
    cluster.report_uplink("n1", "n2")
    assert codec.decode(codec.encode(cluster.state)).health == cluster.state.health
    assert status(cluster).state is HaState.FAILING_OVER
    cluster.run(10)
    assert not cluster.migrations()
    cluster.run(1)
    (migration,) = cluster.migrations()
    assert (migration.target, migration.way) == ("n3", MigrationWay.LIVE)
    assert "network lan has lost its uplink on node n1" in migration.notes[0]


def test_slow_migration_takes_no_longer_than_the_failover_of_a_dead_host(cluster: Lan) -> None:
    reference = HaCluster()
    reference.add_vm()
    reference.fail("n1")
    cluster.report_uplink("n1")
    seconds = cluster.seconds_until_failover()
    assert seconds and 30 < seconds <= (reference.seconds_until_failover() or 0) - 5
    assert [op.state for op in cluster.state.operations.values()] == [OperationState.CANCELLED]


def test_pool_that_is_lost_with_the_network_does_not_lengthen_the_wait() -> None:
    cluster = Lan()
    cluster.add_pool_vm(nics=cluster.nics())
    cluster.report_uplink("n1")
    cluster.run(8)
    cluster.report_pool("n1", "not mounted")
    assert cluster.seconds_until_failover(limit=32)


def test_failed_migration_is_not_repeated_at_once(cluster: Lan) -> None:
    cluster.report_uplink("n1")
    cluster.run(11)
    cluster.end(cluster.migrations()[0], OperationState.FAILED)
    cluster.run(8)
    assert not cluster.migrations()
    assert cluster.seconds_until_failover(limit=25)


def test_nothing_moves_while_a_switch_reboots(cluster: Lan) -> None:
    revision = cluster.vm().revision
    for losses in (1, 2):
        for node in cluster.names:
            cluster.report_uplink(node, losses=losses)
            cluster.run(3)
        cluster.run(120)
        assert status(cluster).state is HaState.WAITING
        for node in reversed(cluster.names):
            cluster.report_uplink(node, is_lost=False, losses=losses)
            cluster.run(3)
    assert cluster.vm().revision == revision


def test_short_loss_moves_nothing_until_the_uplink_flaps(cluster: Lan) -> None:
    cluster.report_uplink("n1", "n2")
    cluster.run(5)
    cluster.report_uplink("n1", "n2", is_lost=False)
    cluster.run(60)
    assert not cluster.migrations()
    cluster.report_uplink("n1", losses=2)
    cluster.run(1)
    assert [migration.target for migration in cluster.migrations()] == ["n3"]


def test_vm_does_not_move_to_a_flapping_uplink(cluster: Lan) -> None:
    cluster.report_uplink("n2", is_lost=False, losses=2)
    cluster.report_uplink("n1", "n3")
    assert cluster.seconds_until_failover(limit=100) is None
    assert not cluster.state.operations
    assert "the uplink of node n2 is flapping" in status(cluster).message
    cluster.report_uplink("n3", is_lost=False)
    assert cluster.seconds_until_failover() and cluster.vm().node == "n3"


def test_load_balancing_avoids_a_node_that_has_lost_its_uplink(cluster: Lan) -> None:
    cluster.report_uplink("n2", is_lost=False)
    move = BalancingMigration(name="web", uuid="web", source="n1", target="n2")
    with pytest.raises(BlixardError, match="n2 has recently lost the uplink"):
        plan_automatic_migration(cluster.state, move, "1")


def test_only_affected_vms_with_high_availability_move() -> None:
    cluster = Lan()
    cluster.add_pool_vm("plain", ha=HaMode.NONE, nics=cluster.nics())
    cluster.add_pool_vm("unaffected")
    cluster.add_pool_vm(nics=cluster.nics())
    cluster.commit(SetHaArmed(armed=False))
    cluster.report_uplink("n1")
    cluster.run(60)
    assert not cluster.state.operations and cluster.vm().node == "n1"
    cluster.commit(SetHaArmed(armed=True))
    cluster.run(60)
    assert sorted(vm.name for vm in cluster.state.vms_on("n1")) == ["plain", "unaffected"]


def test_vms_that_get_no_turn_to_migrate_fail_over_in_time() -> None:
    cluster = Lan()
    for number in range(10):
        cluster.add_pool_vm(f"web{number}", nics=cluster.nics())
    cluster.report_uplink("n1")
    cluster.run(25)
    assert len(cluster.migrations()) == MIGRATIONS_PER_NODE_MAX
    cluster.run(20)
    assert not list(cluster.state.vms_on("n1"))


@pytest.mark.parametrize("intact", ["nothing", "pool", "uplink", "link", "no other uplink"])
def test_host_gives_up_its_lease_with_the_cable_of_its_link_network_and_pool(intact: str) -> None:
    cluster = Lan()
    cluster.add_pool_vm(nics=cluster.nics())
    cluster.add_vm("plain", "n1", replicas="", ha=HaMode.NONE)
    if intact != "pool":
        cluster.report_pool("n1", "the mount blocks", is_hung=True)
    if intact == "no other uplink":
        cluster.report_uplink("n2", "n3")
    peers = ("n2",) if intact == "link" else ("n2", "n3")
    cluster.report_health(
        "n1",
        networks={} if intact == "uplink" else {"lan": "no uplink: restore it"},
        lost_uplinks=UNSET if intact == "uplink" else ("lan",),
        link_faults=tuple(LinkFault(peer, f"{peer}:7002", LinkRole.PREFERRED) for peer in peers),
    )
    assert needs_reset(cluster.state, "n1", (), None) == (intact == "nothing")


def test_losses_are_counted_until_the_uplink_is_stable() -> None:
    history, counts = UplinkHistory(), []
    for now, lost in enumerate((["lan"], ["lan"], [], ["lan"], [], ["lan"], [])):
        history.record(lost, now)
        counts.append(history.losses["lan"])
    assert counts == [1, 1, 1, 2, 2, 2, 2]
    history.record([], 5 + STABLE_SECONDS)
    assert not history.losses
