"""What says nothing new reads as it always did."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from blixard.model import governing_requests as g
from blixard.model import hardware, quiesce
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.older_form import older_form
from blixard.model.placement import PlacementSpec
from blixard.model.vm import Power, VmSpec
from blixard.schema.methods import METHODS

SINCE = {"tenant", "tenants", "certificate_request", "on_node", "placing", "placing_mask"}
SINCE |= {"new_tenant", "delegated", "platform", "home", "given"}
SINCE |= {"from_snapshot", "directory"}
SINCE |= {"page_size", "page_token"}
IMPORTS = {"tenant", "checksum"}
OLDER = {
    r.ShareVmImageRequest: IMPORTS,
    r.ApplyVmImageRequest: IMPORTS | {"placing", "placing_mask"},
    r.FetchVmImageRequest: IMPORTS | {"username", "password", "headers"},
    r.UploadVmImageRequest: IMPORTS | {"resumable", "offset_bytes", "offset_sha256"},
    r.ImportVmRequest: {"tenant", "networks", "dry_run", "root_disk"},
    r.AdoptVmRequest: {"tenant", "networks", "dry_run"},
    r.RestoreVmRequest: {"host_is_off", "from_node", "new_labels", "drop_labels"},
    g.SetTenantQuotaRequest: {"backup_limits"},
    r.RestoreVmDiskRequest: set[str](),
    r.ListBackupSchedulesRequest: {"page_size", "page_token"},
    r.SetBackupScheduleRequest: set[str](),
    r.JoinClusterRequest: {"shows"},
    r.RenewCertificateRequest: set[str](),
    r.ListAuditEventsRequest: {"until_ms", "principal", "tenant", "method", "result", "from_index"},
}
"""What these have since. The first two have had a certificate_request always."""


@pytest.mark.parametrize("cls", sorted({m.request for m in METHODS}, key=lambda c: c.__name__))
def test_empty_newer_fields_are_left_out(cls: type[Value]) -> None:
    sent = msgspec.json.decode(older_form(msgspec.json.encode(cls())))
    left = set(cls.__struct_fields__) - set(sent)
    newer = set() if cls.__module__ == g.__name__ else SINCE & set(cls.__struct_fields__)
    assert left == OLDER.get(cls, newer)


def test_a_spec_that_says_nothing_newer_has_its_older_form() -> None:
    """In the middle of a request, and not in a text that looks like it."""
    newer = {"autostart", "autostart_order", "autostart_delay_seconds", "placement"}
    newest = {*hardware.FIELDS, "protect", *quiesce.FIELDS}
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
def test_what_is_said_stays(request_: Value) -> None:
    data = msgspec.json.encode(request_)
    assert older_form(data) == data


def test_a_member_of_the_last_version_hears_what_it_knows() -> None:
    """Each version has added its fields at the end."""
    sent = msgspec.json.decode(
        older_form(msgspec.json.encode(r.CreateTokenRequest(tenants=("a",))))
    )
    assert ("delegated" in sent, sent["tenants"]) == (False, ["a"])
