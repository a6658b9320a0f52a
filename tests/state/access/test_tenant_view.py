"""A tenant's view has all of the tenant's records, and no other tenant's."""

from __future__ import annotations

import pytest

from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.operation import OperationKind, PlanRecord
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.schedule import BackupScheduleSpec, ScheduleRecord
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec
from blixard.model.tenant import SHARED
from blixard.model.vm import NicSpec
from blixard.state.cluster import ClusterState
from blixard.state.scope import Scope
from tests.support.clusters.records import image, old_disk, state_with, vm, volume
from tests.support.migration.operations import migration_record

MAC, ADDRESS = "52:54:00:00:00:01", "10.0.0.7"


def owned_by(tenant: str) -> ClusterState:
    """Return a state in which the tenant owns one record of every kind."""
    kind = OperationKind.BACKUP_VM
    return state_with(
        vm(tenant=tenant, spec={"nics": (NicSpec(network="nat", mac=MAC, address=ADDRESS),)}),
        DeletedVmRecord(vm("deleted", tenant=tenant)),
        image(tenant=tenant),
        volume(tenant=tenant),
        old_disk(tenant=tenant),
        migration_record("move", "web", target="n2", tenant=tenant),
        backup_operations={
            "b": BackupOperationRecord("b", kind, "n1", "web", "web", tenant, "", "")
        },
        schedules={"s": ScheduleRecord(BackupScheduleSpec(name="s"), tenant)},
        networks={"n": NetworkRecord(NetworkSpec(name="n", tenant=tenant), number=1)},
        security_groups={"g": SecurityGroupRecord(SecurityGroupSpec(name="g"), tenant)},
    )


@pytest.mark.parametrize(
    "table",
    [
        "backup_operations",
        "deleted_vms",
        "images",
        "networks",
        "old_disks",
        "operations",
        "schedules",
        "security_groups",
        "volumes",
    ],
)
def test_cached_table_follows_a_change_of_owner(table: str) -> None:
    scope = Scope(["acme"])
    views = (scope.view(owned_by(tenant)) for tenant in ("acme", "rival", "acme"))
    assert [len(getattr(view, table)) for view in views] == [1, 0, 1]


@pytest.mark.parametrize(("owner", "is_visible"), [("acme", True), ("rival", False)])
def test_no_lookup_reveals_the_vm_of_another_tenant(owner: str, is_visible: bool) -> None:
    view = Scope(["acme"]).view(owned_by(owner))
    for found in (view.vm("web"), view.vms_on("n1"), list(view.visible_vms())):
        assert bool(found) is is_visible
    for user in (view.vm_by_mac(MAC), view.vm_by_address(ADDRESS)):
        assert user is not None and bool(user.name) is is_visible
    assert view.vm("unknown") is None and view.vm_by_mac("unknown") is None


def test_shared_images_are_visible_and_drains_are_not() -> None:
    drain = migration_record("drain", "", plan=PlanRecord(steps=()))
    view = Scope(["default"]).view(state_with(image(tenant=SHARED), drain))
    assert (len(view.images), len(view.operations)) == (1, 0)
