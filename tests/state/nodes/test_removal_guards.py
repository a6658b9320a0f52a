"""What the removal of a node refuses, announces and preserves."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.pool import DiskLocation
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.state.nodes import removal
from blixard.state.outcome import Refused
from blixard.state.replay_levels import INTEGRITY_LEVEL
from tests.support.clusters.records import (
    ON_NAS,
    RUNNING,
    nas,
    old_disk,
    replica,
    state_with,
    unreachable,
    vm,
    volume,
)


@pytest.mark.parametrize(
    "record",
    [vm(spec={"deletion_protection": True}), volume(deletion_protection=True)],
    ids=["VM", "volume"],
)
def test_removal_does_not_delete_a_protected_record(record: object) -> None:
    removal.check_deletion_protection(state_with(record), "n2")
    with pytest.raises(Refused, match="deletion protection"):
        removal.check_deletion_protection(state_with(record), "n1")


def test_guest_that_may_write_to_a_shared_disk_needs_a_confirmation() -> None:
    def blocker(**fields: Any) -> str:
        return removal.removal_blocker(state_with(vm(**fields)), "n1")

    assert "second writer" in blocker(root_location=ON_NAS, **RUNNING)
    assert "second writer" not in blocker(**RUNNING)
    assert not blocker(root_location=ON_NAS)


def test_return_to_an_old_disk_is_announced_as_data_loss() -> None:
    state = state_with(vm(), old_disk())
    assert "old disk old on n2" in removal.removal_blocker(state, "n1")
    assert not removal.removal_blocker(state, "n3")


def test_last_replica_counts_as_data_loss_from_its_feature_level() -> None:
    state = state_with(vm(standbys=(replica(),)), unreachable("n1"), level=INTEGRITY_LEVEL)
    assert "web" in removal.removal_blocker(state, "n2")
    assert not removal.removal_blocker(replace(state, level=INTEGRITY_LEVEL - 1), "n2")


def test_only_shared_volumes_outlive_their_node() -> None:
    local = volume("local", file_location=DiskLocation(pool="ssd"))
    state = state_with(volume(file_location=ON_NAS), local, nas(name="ssd", shared=False))
    volumes = removal.without_node(state, "n1").volumes.values()
    assert [(kept.name, kept.node, kept.revision) for kept in volumes] == [("data", "n2", 2)]


def test_only_deleted_vms_on_shared_pools_outlive_their_node() -> None:
    in_local_pool = [vm(f"local{n}", root_location=DiskLocation(pool="ssd")) for n in range(2)]
    elsewhere = [vm(f"elsewhere{n}", node="n3") for n in range(8)]
    deleted = map(DeletedVmRecord, [vm(root_location=ON_NAS), *in_local_pool, *elsewhere])
    state = removal.without_node(state_with(*deleted, nas(name="ssd", shared=False)), "n1")
    assert set(state.deleted_vms) == {"web", *(record.uuid for record in elsewhere)}
    web = state.deleted_vms["web"].vm
    assert (web.node, web.permit_epoch, web.revision, web.recovering) == ("n2", 1, 2, True)
