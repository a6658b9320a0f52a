"""An undeleted VM gets back only the volumes and networks that it may still use."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.ha import HaMode
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.pool import DiskLocation
from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.standby import Protect
from blixard.model.vm import NicSpec
from blixard.scheduler.vm.undelete import plan_undelete
from tests.support.clusters.records import ON_NAS, state_with, vm, volume

LOCAL = DiskLocation()


def is_attached_again(*records: object, **vm_fields: Any) -> bool:
    deleted = DeletedVmRecord(vm("web", "data", **vm_fields), volumes={"data": "data"})
    state = state_with(deleted, *records)
    body, warnings = plan_undelete(state, deleted, new_name="", without_nics=False)
    assert any("volume data" in warning for warning in warnings) == (not body.disks)
    return bool(body.disks)


def test_a_new_name_drops_the_labels_only_when_all_nodes_can_apply_that() -> None:
    record = vm("web")
    deleted = DeletedVmRecord(replace(record, spec=replace(record.spec, labels={"set": "web"})))
    state = replace(state_with(deleted), level=FEATURE_LEVEL)
    body, _ = plan_undelete(state, deleted, new_name="old", without_nics=False)
    assert body.spec and not body.spec.labels

    state = replace(state, level=FEATURE_LEVEL - 1)
    assert not plan_undelete(state, deleted, new_name="", without_nics=False)[0].spec
    with pytest.raises(BlixardError, match="finish the upgrade"):
        plan_undelete(state, deleted, new_name="old", without_nics=False)


def test_volume_of_another_tenant_is_not_attached() -> None:
    assert is_attached_again(volume(tenant="acme"), tenant="acme")
    assert not is_attached_again(volume(tenant="rival"), tenant="acme")


@pytest.mark.parametrize(
    "records",
    [
        pytest.param([], id="deleted"),
        pytest.param([volume(deleting=True)], id="being deleted"),
        pytest.param([volume(uuid="new")], id="created again"),
        pytest.param([volume(), vm("other", "data")], id="in use"),
        pytest.param([volume(node="n2")], id="on another node"),
    ],
)
def test_unavailable_volume_is_not_attached(records: list[object]) -> None:
    assert not is_attached_again(*records)


def test_undelete_waits_for_a_moving_volume() -> None:
    with pytest.raises(BlixardError) as caught:
        is_attached_again(volume(file_location=DiskLocation(target="nas")))
    assert caught.value.retry_after


@pytest.mark.parametrize(
    ("spec", "root", "data", "is_attached"),
    [
        ({}, LOCAL, ON_NAS, True),
        ({}, ON_NAS, LOCAL, True),
        ({"protect": Protect(copies=1)}, LOCAL, ON_NAS, False),
        ({"protect": Protect(copies=1), "ha": HaMode.RESTART}, LOCAL, LOCAL, True),
        ({"ha": HaMode.RESTART}, ON_NAS, LOCAL, False),
        ({"ha": HaMode.RESTART}, ON_NAS, ON_NAS, True),
    ],
)
def test_volume_must_be_able_to_fail_over_with_the_vm(
    spec: dict[str, Any], root: DiskLocation, data: DiskLocation, is_attached: bool
) -> None:
    record = volume(file_location=data, pool=data.pool)
    assert is_attached_again(record, spec=spec, root_location=root) is is_attached


def test_vm_is_not_connected_to_the_network_of_another_tenant() -> None:
    nics = (NicSpec(network="back"), NicSpec(network="user"))
    deleted = DeletedVmRecord(vm(tenant="acme", spec={"nics": nics}))

    def networks(owner: str) -> list[str]:
        network = NetworkRecord(NetworkSpec(name="back", bridge="br0", tenant=owner), number=1)
        state = state_with(deleted, networks={"back": network})
        body, _ = plan_undelete(state, deleted, new_name="", without_nics=False)
        return [nic.network for nic in body.nics]

    assert networks("acme") == ["back", "user"]
    with pytest.raises(BlixardError, match="network back"):
        networks("rival")
