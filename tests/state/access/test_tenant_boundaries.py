"""No command lets a VM use the resources of another tenant."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.placement import PlacementRules
from blixard.model.pool import DiskLocation, PoolReport
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec
from blixard.model.tenant import SHARED
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.vm import tenant_transfer
from tests.support.clusters.records import (
    NODES,
    ON_NAS,
    accepted,
    image,
    nas,
    refusal,
    state_with,
    vm,
    volume,
)

GROUP = SecurityGroupSpec(name="ssh")
NIC = NicSpec(network="back", mac="52:54:00:00:00:01")
ON_NETWORK = vm(tenant="acme", spec={"nics": (NIC,)})
IN_GROUP = vm(tenant="acme", spec={"security_groups": ("ssh",)})
IN_POOL = vm(tenant="acme", spec={"pool": "nas"}, root_location=ON_NAS)
WITH_VOLUME = vm("web", "data", tenant="acme")


def acme_with(*records: object) -> ClusterState:
    """Return a state whose image, volume, pool, network and security group belong to acme."""
    return state_with(
        image(tenant="acme"),
        volume(tenant="acme"),
        nas(tenant="acme"),
        *records,
        networks={"back": NetworkRecord(NetworkSpec(name="back", tenant="acme"), number=1)},
        last_network_number=1,
        security_groups={"ssh": SecurityGroupRecord(GROUP, "acme")},
    )


def create(web: VmRecord, **fields: Any) -> c.CreateVm:
    return c.CreateVm(vm=replace(web, report=VmReport(), **fields))


def transfer(web: VmRecord) -> c.ChangeVm:
    return c.ChangeVm("web", web.revision, web.spec, tenant="rival")


@pytest.mark.parametrize(
    ("web", "code"),
    [
        pytest.param(ON_NETWORK, Code.FAILED_PRECONDITION, id="network"),
        pytest.param(IN_GROUP, Code.NOT_FOUND, id="security group"),
        pytest.param(IN_POOL, Code.NOT_FOUND, id="pool"),
        pytest.param(WITH_VOLUME, Code.FAILED_PRECONDITION, id="volume"),
    ],
)
def test_new_vm_cannot_use_the_resource_of_another_tenant(web: VmRecord, code: Code) -> None:
    assert refusal(acme_with(), create(web)) is None
    assert refusal(acme_with(), create(web, tenant="rival")) is code


@pytest.mark.parametrize(
    ("web", "code"),
    [
        pytest.param(ON_NETWORK, Code.FAILED_PRECONDITION, id="network"),
        pytest.param(IN_GROUP, Code.NOT_FOUND, id="security group"),
        pytest.param(IN_POOL, Code.FAILED_PRECONDITION, id="pool"),
        pytest.param(vm(tenant="acme", detaching=("data",)), Code.FAILED_PRECONDITION, id="volume"),
    ],
)
def test_transferred_vm_cannot_keep_a_resource_of_its_old_tenant(web: VmRecord, code: Code) -> None:
    assert refusal(acme_with(web), transfer(web)) is code


def test_transfer_includes_the_attached_volumes() -> None:
    state = accepted(acme_with(WITH_VOLUME), transfer(WITH_VOLUME))
    assert state.volumes["data"] == volume(tenant="rival", revision=2)


@pytest.mark.parametrize(
    ("record", "owner", "is_left_behind"),
    [
        pytest.param(image(tenant="acme"), "rival", False, id="own"),
        pytest.param(vm("other", tenant="acme"), "acme", True, id="needed by another VM"),
        pytest.param(image(tenant=SHARED), SHARED, False, id="shared"),
        pytest.param(image(tenant="third"), "third", True, id="of a third tenant"),
        pytest.param(image(tenant="acme", sha256="b" * 64), "acme", False, id="other content"),
    ],
)
def test_transfer_includes_only_the_vms_own_image(
    record: object, owner: str, is_left_behind: bool
) -> None:
    state = acme_with(WITH_VOLUME, record)
    assert accepted(state, transfer(WITH_VOLUME)).images["tiny:1"].owner == owner
    assert bool(tenant_transfer.images_left_behind(state, WITH_VOLUME, "rival")) is is_left_behind


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (PutSecurityGroup(GROUP, "acme", expect_revision=1), None),
        (PutSecurityGroup(GROUP, "acme"), Code.CONFLICT),
        (PutSecurityGroup(GROUP, "rival", expect_revision=1), Code.ALREADY_EXISTS),
        (DropSecurityGroup("ssh", "acme"), Code.FAILED_PRECONDITION),
        (DropSecurityGroup("ssh", "rival"), Code.NOT_FOUND),
        (DropSecurityGroup("unknown", "acme"), Code.NOT_FOUND),
    ],
)
def test_changes_to_a_security_group_that_is_in_use(body: c.Body, code: Code | None) -> None:
    assert refusal(acme_with(IN_GROUP), body) is code


def test_vm_cannot_use_a_deleted_group_or_network() -> None:
    state = state_with(last_network_number=1)
    assert refusal(state, create(IN_GROUP)) is Code.NOT_FOUND
    assert refusal(state, create(ON_NETWORK)) is Code.CONFLICT


def test_security_group_needs_a_network_that_can_be_filtered() -> None:
    spec = {"nics": (replace(NIC, network="user"),)}
    assert refusal(acme_with(), create(vm(spec=spec))) is None
    filtered = create(IN_GROUP, spec=replace(IN_GROUP.spec, **spec))
    assert refusal(acme_with(), filtered) is Code.FAILED_PRECONDITION


def test_vm_cannot_take_the_tap_address_of_a_filtered_vm() -> None:
    filtered = replace(IN_GROUP, spec=replace(IN_GROUP.spec, nics=(NIC,)))
    similar = vm("other", spec={"nics": (NicSpec(network="nat", mac="02:54:00:00:00:01"),)})
    assert refusal(acme_with(filtered), create(similar)) is Code.FAILED_PRECONDITION


def test_pool_quota_limits_a_tenant() -> None:
    state = acme_with(nas(quotas_mib={"acme": 1}))
    assert refusal(state, create(IN_POOL)) is None
    assert refusal(state, create(IN_POOL, disk_bytes=2 << 20)) is Code.RESOURCE_EXHAUSTED


def test_vm_is_not_transferred_during_a_disk_move() -> None:
    web = vm(root_location=DiskLocation(target="nas"))
    assert tenant_transfer.transfer_blocker(state_with(web), web)


@pytest.mark.parametrize(
    ("record", "code"),
    [
        (volume(tenant="acme", deleting=True), Code.CONFLICT),
        (volume(tenant="acme", node="n2"), Code.CONFLICT),
        (volume(tenant="acme", file_location=DiskLocation(target="nas")), Code.FAILED_PRECONDITION),
    ],
)
def test_own_volume_must_also_be_available(record: object, code: Code) -> None:
    assert refusal(acme_with(record), create(WITH_VOLUME)) is code


@pytest.mark.parametrize(("enforced", "code"), [(True, Code.RESOURCE_EXHAUSTED), (False, None)])
def test_full_pool_takes_no_disk_if_limits_are_enforced(enforced: bool, code: Code | None) -> None:
    full = replace(nas(), reports=dict.fromkeys(NODES, PoolReport("t", size_mib=1024, free_mib=0)))
    state = replace(acme_with(full), placement_rules=PlacementRules(enforced=enforced))
    assert refusal(state, create(IN_POOL)) is code


def test_vm_keeps_an_interface_whose_network_has_left_the_node() -> None:
    assert refusal(state_with(ON_NETWORK, last_network_number=1), transfer(ON_NETWORK)) is None
