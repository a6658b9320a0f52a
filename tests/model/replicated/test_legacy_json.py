"""A request that uses no newer fields is encoded exactly as older versions encoded it."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.placement import PlacementSpec
from blixard.model.replicated.legacy_json import older_form
from blixard.model.requests import policies as g
from blixard.model.vm import Power, VmSpec
from blixard.schema.methods import METHODS

NEWER_FIELDS = {"tenant", "tenants", "certificate_request", "on_node", "placing", "placing_mask"}
NEWER_FIELDS |= {"new_tenant", "backups_from", "delegated", "platform", "home", "given"}
NEWER_FIELDS |= {"from_snapshot", "directory", "expect_revision"}
NEWER_FIELDS |= {"page_size", "page_token"}
IMPORTS = {"tenant", "checksum"}
NEWER_FIELDS_BY_REQUEST = {
    r.CordonNodeRequest: {"admitted_vms"},
    r.ShareVmImageRequest: IMPORTS,
    r.ApplyVmImageRequest: IMPORTS | {"placing", "placing_mask", "expect_revision"},
    r.FetchVmImageRequest: IMPORTS | {"username", "password", "headers", "from_catalog", "refresh"},
    r.UploadVmImageRequest: IMPORTS | {"resumable", "offset_bytes", "offset_sha256"},
    r.ImportVmRequest: {"tenant", "networks", "dry_run", "root_disk"},
    r.AdoptVmRequest: {"tenant", "networks", "dry_run", "live"},
    g.SetTenantQuotaRequest: {"backup_limits", "extra_limits", "expect_revision"},
    g.SetPolicyRequest: {"expect_revision"},
    r.InitVmBackupStoreRequest: {"take_over"},
    r.BuildUserDataRequest: {"packages"},
    r.GetVolumeRequest: {"wait_for_move"},
    r.RestoreVmRequest: {"host_is_off", "from_node", "new_labels", "drop_labels", "pool", "detach"},
    r.BackupVmRequest: {"detach"},
    r.CreateEnrolmentRequest: {"replaces"},
    r.RemoveMemberRequest: {"dry_run"},
    r.DrillVmBackupRequest: set[str](),
    r.ListOperationsRequest: {"tenant", "page_size", "page_token", "with_backups", "with_offsite"},
    r.CreateVmSnapshotRequest: {"disk_only"},
    r.AdmitMigrationRequest: {"native_tls"},
    r.MeasureVmRequest: {"probe_target", "probe_mib_per_second"},
    r.RestoreVmDiskRequest: {"pool", "detach", "firmware_state"},
    r.RecreateVmDiskRequest: {"firmware_state"},
    r.ListBackupSchedulesRequest: {"page_size", "page_token"},
    r.SetBackupScheduleRequest: {"expect_revision"},
    r.JoinClusterRequest: {"shows", "witness", "relays", "relay_connected"},
    r.RenewCertificateRequest: set[str](),
    r.CreateSignInLinkRequest: set[str](),
    r.ApplyVolumeRequest: {"tenant", "pool", "deletion_protection", "node"},
    r.CreateVolumeRequest: {"tenant", "pool", "deletion_protection", "node"},
    r.ListSecurityGroupsRequest: set[str](),
    r.SetSecurityGroupRequest: {"expect_revision"},
    r.SetDeviceClassRequest: {"expect_revision"},
    r.SetPoolRequest: {"expect_revision", "ceph_key"},
    r.AdoptDiskRequest: set[str](),
    r.ListUnusedDataRequest: {"pool"},
    r.GetNodeObservationsRequest: {"probed_node"},
    r.ExportPlaybookRequest: set[str](),
    r.ListUsageRequest: set[str](),
    g.GetTenantRequest: set[str](),
    r.ListLocalUsageRequest: set[str](),
    r.BalanceClusterRequest: {"by_load"},
    r.ListAuditEventsRequest: {"until_ms", "principal", "tenant", "method", "result", "from_index"}
    | {"newest_first", "limit"},
}
"""The newer fields of requests that differ from the rule in NEWER_FIELDS.

JoinClusterRequest and RenewCertificateRequest have always had `certificate_request`.
"""
FIELDS_OF_LEVEL_21 = {
    r.UpdateVmRequest: {"data_lost", "add_labels", "remove_labels"},
    r.ApplyVmRequest: {"data_lost", "add_labels", "remove_labels", "selector"},
    r.SetSecurityGroupRequest: {"add", "remove"},
    r.DeleteVmBackupsRequest: {"data_lost", "release"},
    r.DeleteOldDiskRequest: {"data_lost"},
    r.RestoreVmRequest: {"keep_volumes", "live"},
    r.RecoverVmRequest: {"old_disk", "keep_disks"},
    r.SetNotificationTargetRequest: {"routing_key"},
    r.JoinClusterRequest: {"renew"},
    r.SetMemberRoleRequest: {"dry_run"},
    r.CheckVmDisksRequest: {"confirm_off", "old_disk"},
}


@pytest.mark.parametrize("cls", sorted({m.request for m in METHODS}, key=lambda c: c.__name__))
def test_empty_newer_fields_are_left_out(cls: type[Value]) -> None:
    sent = msgspec.json.decode(older_form(msgspec.json.encode(cls())))
    omitted = set(cls.__struct_fields__) - set(sent)
    newer = set() if cls.__module__ == g.__name__ else NEWER_FIELDS & set(cls.__struct_fields__)
    assert omitted == NEWER_FIELDS_BY_REQUEST.get(cls, newer) | FIELDS_OF_LEVEL_21.get(cls, set())


def test_spec_without_newer_values_has_its_older_form() -> None:
    """Fields are removed from a nested spec, but not from a string that resembles them."""
    newer = {"autostart", "autostart_order", "autostart_delay_seconds", "placement"}
    names = VmSpec.__struct_fields__
    newest = names[names.index("placement") + 1 :]
    spec = VmSpec(name="web1", description='","autostart":"previous","autostart_order":0,')
    request = r.CreateVmRequest(spec=spec, power=Power.RUNNING)
    sent = msgspec.json.decode(older_form(msgspec.json.encode(request)))
    assert set(VmSpec.__struct_fields__) - set(sent["spec"]) == {*newer, *newest}
    assert sent["spec"]["description"] == spec.description
    request = replace(request, spec=replace(spec, autostart_order=1))
    sent = msgspec.json.decode(older_form(msgspec.json.encode(request)))
    assert set(VmSpec.__struct_fields__) - set(sent["spec"]) == {"placement", *newest}
    spec = replace(spec, placement=PlacementSpec(apart=("web",)))
    sent = msgspec.json.decode(older_form(msgspec.json.encode(replace(request, spec=spec))))
    assert newer < set(sent["spec"])


@pytest.mark.parametrize(
    "request_",
    [
        r.ListVmsRequest(tenant="acme", page_size=1),
        r.ListVmsRequest(labels={"a": "b", "tenant": ""}, tenant="acme", page_token="a"),
        r.CreateTokenRequest(tenants=("acme",), delegated=True),
        r.GetVmStatusRequest(name=',"tenant":""}'),
        g.GetTenantQuotaRequest(),
    ],
)
def test_fields_with_values_are_kept(request_: Value) -> None:
    data = msgspec.json.encode(request_)
    assert older_form(data) == data


def test_only_the_empty_fields_of_later_versions_are_dropped() -> None:
    """Each version appends its fields to the end of the request."""
    sent = msgspec.json.decode(
        older_form(msgspec.json.encode(r.CreateTokenRequest(tenants=("a",))))
    )
    assert ("delegated" in sent, sent["tenants"]) == (False, ["a"])
