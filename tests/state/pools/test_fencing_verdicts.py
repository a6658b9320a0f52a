"""A pool counts as safe for failover only on evidence, and Ceph's clients are not forgotten."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import FencingReport, LockAnswer, PoolFencing, PoolMount, PoolRecord
from blixard.model.replicated.ceph_clients import (
    CephClients,
    InvalidateCephClients,
    RecordCephClients,
)
from blixard.model.replicated.records import VmRecord
from blixard.state.pools import ceph_clients, fencing
from tests.support.clusters.records import accepted, nas, refusal, state_with, unreachable, vm
from tests.support.storage.pools import NFS4, as_rbd_pool, with_safe_fencing

NFS3 = PoolMount("nfs", ("vers=3",))
CLIENTS = CephClients(epoch=0, turn=3, addresses=("10.0.0.1:0/1",), disks={"web": 0})


def with_report(pool: PoolRecord, **fields: Any) -> PoolRecord:
    """Return the pool with a changed report of n2."""
    return replace(pool, reports=pool.reports | {"n2": replace(pool.reports["n2"], **fields)})


def with_invisible_locks(pool: PoolRecord) -> PoolRecord:
    results = {"n1": LockAnswer(1, NFS4.fingerprint, is_visible=False)}
    return with_report(pool, fencing=FencingReport(NFS4, results=results))


@pytest.mark.parametrize(
    ("pool", "expected"),
    [
        pytest.param(nas(), PoolFencing.SAFE, id="tested"),
        pytest.param(nas(shared=False), PoolFencing.NONE, id="local"),
        pytest.param(nas(("n1",)), PoolFencing.UNVERIFIED, id="no report"),
        pytest.param(with_report(nas(), fencing=UNSET), PoolFencing.UNVERIFIED, id="older node"),
        pytest.param(with_safe_fencing(nas(), NFS3), PoolFencing.UNSAFE, id="unsafe mount"),
        pytest.param(with_invisible_locks(nas()), PoolFencing.UNSAFE, id="failed lock test"),
    ],
)
def test_verdict_on_a_file_system(pool: PoolRecord, expected: PoolFencing) -> None:
    assert fencing.verdict(pool, "n2").fencing is expected


@pytest.mark.parametrize(
    ("may_blocklist", "expected"),
    [(True, PoolFencing.SAFE), (False, PoolFencing.UNSAFE), (UNSET, PoolFencing.UNVERIFIED)],
)
def test_rbd_pool_needs_the_right_to_blocklist(
    may_blocklist: object, expected: PoolFencing
) -> None:
    pool = with_report(as_rbd_pool(nas()), may_blocklist=may_blocklist)
    assert fencing.verdict(pool, "n2").fencing is expected
    assert bool(fencing.takeover_blocker(pool, "n1", "n2")) is (expected is not PoolFencing.SAFE)


def test_takeover_needs_to_see_the_locks_of_the_old_node() -> None:
    assert fencing.takeover_blocker(with_invisible_locks(nas()), "n2", "n1")
    assert not fencing.takeover_blocker(with_invisible_locks(nas()), "n1", "n2")


@pytest.mark.parametrize(
    "record",
    [
        unreachable("n2"),
        with_report(nas(), problem="the mount hangs"),
        with_report(nas(), fencing=UNSET),
        with_report(nas(), fencing=FencingReport(NFS3)),
    ],
)
def test_only_healthy_nodes_take_part_in_lock_tests(record: object) -> None:
    state = state_with(record)
    assert set(fencing.participants(state, state.pools["nas"])) == {"n1", "n3"}


def test_invalidation_keeps_the_clients_to_fence_and_refuses_an_earlier_listing() -> None:
    state = accepted(state_with(vm(ceph_clients=CLIENTS)), InvalidateCephClients("web", 0))
    assert state.vms["web"].ceph_clients == replace(CLIENTS, turn=4, disks=None)
    assert refusal(state, RecordCephClients("web", CLIENTS)) is Code.CONFLICT
    assert refusal(state_with(vm()), RecordCephClients("web", CLIENTS)) is Code.CONFLICT


@pytest.mark.parametrize("record", [vm(node="n2"), vm(epoch=2), vm("other")])
def test_node_without_the_run_permit_may_not_open_the_disks(record: VmRecord) -> None:
    assert refusal(state_with(record), InvalidateCephClients("web", 0)) is Code.CONFLICT


def test_migration_drops_only_the_clients_of_its_source() -> None:
    state = state_with(vm(ceph_clients=CLIENTS))
    assert ceph_clients.after_migration(state, "web", 0).vms["web"].ceph_clients is UNSET
    assert ceph_clients.after_migration(state, "web", 1).vms["web"].ceph_clients == CLIENTS


def test_lock_test_in_one_direction_proves_nothing() -> None:
    pool = with_report(nas(), fencing=FencingReport(NFS4))
    assert fencing.verdict(pool, "n2").fencing is PoolFencing.UNVERIFIED
