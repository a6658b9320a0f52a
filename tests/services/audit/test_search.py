"""Searching the audit log of the whole cluster by VM, principal, tenant and result."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.audit import DENIED, AuditEvent
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.governing import Amounts, QuotaRecord
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, DiskSpec, WaitCondition
from blixard.services.audit.merge import merge_events
from blixard.state.replay_levels import TELLING_LEVEL
from tests.services.audit.test_audit import events
from tests.services.two_nodes import Pair, pair
from tests.support.clusters.in_process_node import InProcessNode

ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
OTHER: dict[str, Any] = {"role": Role.ADMIN, "tenants": ("other",)}


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    """tiny:1 is shared, web1 and its volume are acme's."""
    sha256 = node.state.images["tiny:1"].sha256
    share = r.ApplyVmImageRequest(name="tiny", version="1", sha256=sha256, tenant="shared")
    await node.call("VmImageService/ApplyVmImage", share)
    await node.apply(image="tiny", disks=(DiskSpec(volume="data", size_mib=1),), **ACME)
    return node


def summaries(found: list[AuditEvent]) -> list[tuple[str, str, tuple[str, ...], str]]:
    return [(item.method, item.resource, item.fields, item.code) for item in found]


async def test_attempts_on_resources_of_another_tenant_are_recorded_as_denied(
    node: InProcessNode,
) -> None:
    """The caller gets NOT_FOUND, while the audit log records a denial."""
    for key, request in (
        ("VmService/DeleteVm", r.DeleteVmRequest(name="web1")),
        ("VolumeService/DeleteVolume", r.DeleteVolumeRequest(name="data")),
        ("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1")),
        ("VmService/DeleteVm", r.DeleteVmRequest(name="absent")),
    ):
        with pytest.raises(BlixardError, match="there is no"):
            await node.call(key, request, **OTHER)
    taken = DiskSpec(volume="data", size_mib=1)
    with pytest.raises(BlixardError):
        await node.apply("mine", image="tiny", disks=(taken,), **OTHER)
    denied = "permission_denied"
    found = await events(node, tenant="acme", result="refused")
    assert summaries(found) == [
        ("VmService/DeleteVm", "vm/web1", (), denied),
        ("VolumeService/DeleteVolume", "volume/data", (), denied),
        ("VmService/GetVmStatus", "vm/web1", (), denied),
        ("VmService/ApplyVm", "volume/data", (), denied),
    ]
    assert {item.principal for item in found} == {"token:the-admin (admin)"}


async def test_use_of_own_or_shared_resources_is_not_recorded_as_denied(
    node: InProcessNode,
) -> None:
    await node.upload(b"newer" * 200, name="tiny", version="2", **ACME)
    await node.apply(
        "mine", image="tiny", **OTHER
    )  # acme has the newest tiny; this gets the shared one
    with pytest.raises(BlixardError):
        await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="absent"), **OTHER)
    assert [event for event in await events(node) if event.chain == "denied"] == []


async def test_vm_filter_follows_renames(node: InProcessNode) -> None:
    rename = r.RenameVmRequest(name="web1", new_name="shop")
    await node.call("VmService/RenameVm", rename, **ACME)
    await node.apply(image="tiny", **ACME)  # a new VM with the old name
    await node.apply("shop", state=DesiredState.ABSENT, **ACME)
    await node.wait("shop", WaitCondition.ABSENT)
    shop = [
        ("VmService/ApplyVm", "vm/web1", ("created",), "ok"),
        ("VmService/RenameVm", "vm/web1", ("name=shop",), "ok"),
        ("VmService/ApplyVm", "vm/shop", ("deleted",), "ok"),
        ("remove_vm", "vm/shop", (), "ok"),
    ]
    assert [
        item for item in summaries(await events(node, vm="shop")) if "Detach" not in item[0]
    ] == shop
    by_old_name = summaries(await events(node, vm="web1"))
    assert by_old_name == [
        *shop[:2],
        ("VmService/ApplyVm", "vm/web1", ("created",), "ok"),
        *shop[2:],
    ]


async def test_filters_select_by_principal_method_tenant_time_and_result(
    node: InProcessNode,
) -> None:
    await node.apply("plain", image="tiny")
    create = ("VmService/ApplyVm", "vm/plain", ("created",), "ok")
    for principal in ("token:the-admin (admin)", "token:the-admin", "the-admin"):
        assert summaries(await events(node, principal=principal))[-1] == create
    for method in ("VmService/ApplyVm", "ApplyVm"):
        found = await events(node, method=method, tenant="default")
        assert summaries(found) == [create]
    assert await events(node, principal="the") == []
    for wrong in ({"method": "DeletVm"}, {"result": "denied"}):
        with pytest.raises(BlixardError, match="never occurs in the audit log"):
            await events(node, **wrong)
    assert await events(node, until_ms=found[0].at_ms, since_ms=found[0].at_ms) == []
    assert found[0] in await events(node, until_ms=found[0].at_ms + 1, result="ok")


async def test_token_policy_and_quota_events_include_the_new_values(node: InProcessNode) -> None:
    token = r.CreateTokenRequest(
        id="0123456789ab",
        name="ci",
        role=Role.VIEWER,
        secret_sha256="ab" * 32,
        ttl_seconds=3600,
        tenants=("acme", "other"),
    )
    await node.call("TokenService/CreateToken", token)
    text = 'forbid (principal == Caller::"token:x", action, resource);'
    await node.call("PolicyService/SetPolicy", g.SetPolicyRequest(name="night", text=text))
    await node.call("PolicyService/DeletePolicy", g.DeletePolicyRequest(name="night"))
    for limits in (Amounts(vms=2, vcpus=4), Amounts(vcpus=8)):
        request = g.SetTenantQuotaRequest(tenant="acme", limits=limits)
        await node.call("QuotaService/SetTenantQuota", request)
    await node.call("QuotaService/RemoveTenantQuota", g.RemoveTenantQuotaRequest(tenant="acme"))
    assert [event.fields for event in await events(node)][-6:] == [
        ("name=ci", "role=viewer", "tenant=acme", "tenant=other", "ttl_seconds=3600"),
        (f"text={text}",),
        ("deleted",),
        ("vms=2", "vcpus=4"),
        ("vms=0", "vcpus=8"),
        ("deleted",),
    ]


async def test_events_of_older_feature_levels_keep_their_old_format(
    node: InProcessNode,
) -> None:
    body = c.PutQuota(quota=QuotaRecord(tenant="acme", limits=Amounts(vms=2)))
    command = c.Command(
        level=TELLING_LEVEL - 1, at_ms=node.state.clock_ms, proposer="n1", body=body
    )
    await node.node.consensus.propose(c.encode(command))
    last = (await events(node))[-1]
    assert (last.method, last.fields, last.tenant) == ("put_quota", (), "")
    (path,) = (node.root / "audit").glob("changes-*.jsonl")
    assert b"tenant" not in path.read_bytes().splitlines()[-1]


@pytest.fixture
async def both(node: InProcessNode, tmp_path: Path) -> AsyncIterator[Pair]:
    async with pair(node, tmp_path / "n2") as nodes:
        yield nodes


async def events_via(both: Pair, number: int, **filters: Any) -> list[AuditEvent]:
    request = r.ListAuditEventsRequest(**filters)
    call = both.first._call("AuditService/ListAuditEvents", request)
    items = [item async for item in both.routers[number].stream(call)]
    return [item.event for item in items if isinstance(item, r.ListAuditEventsReply) and item.event]


async def test_any_node_lists_the_denials_of_all_nodes(both: Pair) -> None:
    for number in (2, 1):
        request = r.CreateVolumeRequest(name=f"by{number}", size_mib=1)
        call = both.first._call("VolumeService/CreateVolume", request, role=Role.VIEWER)
        with pytest.raises(BlixardError):
            await both.routers[number].unary(call)
    found = await events_via(both, 1, principal="the-viewer")
    assert {(item.node, item.resource) for item in found} == {
        ("n1", "volume/by1"),
        ("n2", "volume/by2"),
    }
    assert [item.at_ms for item in found] == sorted(item.at_ms for item in found)
    again = await events_via(both, 2, principal="the-viewer")
    assert {item.node for item in again} == {"n1", "n2"}
    assert len(again) == len(found) == 2


async def test_changes_from_an_index_need_no_other_node(both: Pair) -> None:
    changes = [item for item in await events_via(both, 1) if item.index]
    await both.propose("n1", c.NoteSilence(node="n2", silent=True))
    assert len(changes) > 2
    assert await events_via(both, 1, from_index=changes[-2].index) == changes[-2:]


async def test_unreachable_node_is_reported_in_the_results(both: Pair) -> None:
    await both.propose("n1", c.NoteSilence(node="n2", silent=True))
    *_, last = await events_via(both, 1, vm="web1")
    assert (last.method, last.resource, last.code) == ("unread", "node/n2", "unavailable")


@pytest.mark.parametrize("filters", [{}, {"vm": "web1"}, {"from_index": 2}, {"result": "refused"}])
async def test_order_and_limit_apply_to_the_records_of_all_nodes(
    both: Pair, filters: dict[str, Any]
) -> None:
    for number, key in ((2, "Start"), (1, "Stop"), (2, "Delete")):
        request = getattr(r, f"{key}VmRequest")(name="web1")
        call = both.first._call(f"VmService/{key}Vm", request, role=Role.VIEWER)
        both.first.clock_offset_ms += 5  # the order of records with the same time is not defined
        with pytest.raises(BlixardError):
            await both.routers[number].unary(call)
    found = await events_via(both, 1, **filters)
    assert len(found) > 2
    assert await events_via(both, 1, limit=2, **filters) == found[:2]
    assert await events_via(both, 1, newest_first=True, **filters) == found[::-1]
    assert await events_via(both, 1, newest_first=True, limit=2, **filters) == found[:-3:-1]


async def test_newest_first_merges_the_denials_of_all_nodes() -> None:
    async def stream(*times: int) -> AsyncGenerator[Value, None]:
        for at_ms in times:
            yield r.ListAuditEventsReply(AuditEvent(chain=DENIED, sequence=at_ms, at_ms=at_ms))

    request = r.ListAuditEventsRequest(newest_first=True, limit=3)
    items: list[Any] = [
        item
        async for item in merge_events(request, stream(6, 4), {"n2": stream(7, 5, 1)}, ["n3"], 9)
    ]
    assert [(item.event.at_ms, item.event.resource) for item in items] == [
        *((at_ms, "") for at_ms in (7, 6, 5)),
        (9, "node/n3"),
    ]
