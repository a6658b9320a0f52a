"""High availability during a live migration that takes longer than `max_loss`."""

from __future__ import annotations

import re

from msgspec.structs import replace

from blixard.model.ha import HaState
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    StepRecord,
)
from blixard.model.replicated import commands as c
from blixard.scheduler.drain.batch import BatchOptions, build_operation
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.ha.migration_gap import migration_warnings, plan_warnings
from tests.scheduler.ha.test_unhealthy_hosts import status
from tests.support.clusters.ha_model import HaCluster
from tests.support.migration.operations import migration_record


def migrate_slowly(cluster: HaCluster) -> OperationRecord:
    operation = replace(
        migration_record("1", "web", source="n1", target="n2"),
        mib_per_second=1,
        way=MigrationWay.LIVE,
    )
    cluster.commit(c.BeginMigration(operation=operation, expect_revision=cluster.vm().revision))
    cluster.replicates = False
    cluster.run(200)
    return operation


def test_vm_on_a_shared_pool_stays_protected() -> None:
    cluster = HaCluster()
    cluster.add_pool_vm(memory_mib=3000)
    assert not list(migration_warnings(cluster.state, migrate_slowly(cluster)))
    assert status(cluster).state is HaState.PROTECTED
    cluster.fail("n1")
    assert cluster.seconds_until_failover()


def test_advised_max_loss_protects_a_replicated_vm_that_is_already_migrating() -> None:
    cluster = HaCluster()
    cluster.add_vm(memory_mib=512)
    operation = migrate_slowly(cluster)
    (warning,) = migration_warnings(cluster.state, operation)
    assert "after 90 s, and the migration needs about 512 s" in warning
    assert status(cluster).message.endswith("replication pauses during a migration")

    (seconds,) = re.findall(r"--max-loss (\d+)s", warning)
    spec = replace(cluster.vm().spec, max_loss_seconds=int(seconds))
    cluster.commit(c.ChangeVm(uuid="web", expect_revision=cluster.vm().revision, spec=spec))
    cluster.run(300)
    assert status(cluster).state is HaState.PROTECTED
    cluster.fail("n1")
    assert cluster.seconds_until_failover()


def test_drain_names_the_replicated_vms_that_take_too_long() -> None:
    cluster = HaCluster()
    cluster.add_vm("a")
    cluster.add_pool_vm("b")
    cluster.add_vm("c")
    steps = [
        StepRecord(vm=name, name=name, way=PlannedWay.LIVE, bytes=gib << 30)
        for name, gib in {"a": 16, "b": 16, "c": 2}.items()
    ]
    drain = build_operation(OperationKind.DRAIN_NODE, steps, BatchOptions())
    (warning,) = plan_warnings(cluster.state, drain, steps)
    assert warning.endswith("protecting VM a during a migration of more than 90 s")


def test_drain_names_the_vm_whose_only_replica_ends_on_the_drained_node() -> None:
    model = HaCluster()
    for name, replicas in (("web", "n2"), ("db", "n2 n3")):
        model.add_vm(name, replicas=replicas)
        model.replicate(name, **dict.fromkeys(replicas.split(), 1))
    planned = plan_drain(model.state, "n1", BatchOptions())
    uncovered = [text for text in (*planned.warnings, *planned.notes) if "does not cover" in text]
    assert [text.partition(" while")[0] for text in uncovered] == [
        "high availability does not cover VM web"
    ]
