"""The conditions that the rule for a failover checks again after the proposer's plan."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.pool import PoolMount
from blixard.model.replicated.ceph_clients import CephClients
from blixard.model.replicated.handover import CancelHandover
from blixard.state.replay_levels import POOL_FENCING_LEVEL
from tests.state.ha.test_fencing_guards import (
    AFTER_EXPIRY,
    ARMED,
    EXPIRED,
    FAILOVER,
    HANDOVER,
    SHARED_VM,
)
from tests.support.clusters.records import RUNNING, accepted, nas, refusal, state_with, vm
from tests.support.storage.pools import as_rbd_pool, with_safe_fencing


def test_rbd_disk_fails_over_only_with_a_record_of_its_clients() -> None:
    recorded = replace(SHARED_VM, ceph_clients=CephClients(epoch=0, disks={"web": 0}))
    pool = as_rbd_pool(nas())
    assert refusal(state_with(recorded, EXPIRED, pool), AFTER_EXPIRY) is None
    assert refusal(state_with(SHARED_VM, EXPIRED, pool), AFTER_EXPIRY) is Code.CONFLICT


def test_unsafe_pool_counts_from_its_feature_level() -> None:
    state = state_with(SHARED_VM, EXPIRED, with_safe_fencing(nas(), PoolMount("nfs")))
    assert refusal(replace(state, level=POOL_FENCING_LEVEL), AFTER_EXPIRY) is Code.CONFLICT
    assert refusal(replace(state, level=POOL_FENCING_LEVEL - 1), AFTER_EXPIRY) is None


def test_confirmed_manual_handover_counts_as_fencing() -> None:
    web = replace(SHARED_VM, handover=replace(HANDOVER, is_automatic=False, is_fenced=True))
    assert accepted(state_with(web), FAILOVER).vms["web"].node == "n2"


@pytest.mark.parametrize(
    ("fields", "generation"),
    [
        pytest.param(RUNNING, 1, id="running"),
        pytest.param({}, 0, id="stopped"),
        pytest.param(RUNNING | {"power_generation": 5}, 5, id="already starting"),
    ],
)
def test_cancelled_handover_requests_a_start_only_if_needed(
    fields: dict[str, Any], generation: int
) -> None:
    state = accepted(state_with(vm(handover=HANDOVER, **fields)), CancelHandover("web", id=1))
    assert state.vms["web"].power_generation == generation


def test_only_a_forced_or_automatic_failover_splits_an_affinity_group() -> None:
    together = {"placement": PlacementSpec(together=("shop",))}
    web = replace(ARMED, spec=replace(ARMED.spec, **together))
    state = state_with(web, vm("db", spec=together), EXPIRED)
    assert refusal(state, FAILOVER) is not None
    assert refusal(state, replace(FAILOVER, forced=True)) is None
    assert refusal(state, AFTER_EXPIRY) is None


@pytest.mark.parametrize(("enforced", "code"), [(True, Code.RESOURCE_EXHAUSTED), (False, None)])
def test_failover_needs_memory_only_if_limits_are_enforced(
    enforced: bool, code: Code | None
) -> None:
    web = replace(ARMED, spec=replace(ARMED.spec, memory_mib=1 << 20))
    assert (
        refusal(state_with(web, placement_rules=PlacementRules(enforced=enforced)), FAILOVER)
        is code
    )
