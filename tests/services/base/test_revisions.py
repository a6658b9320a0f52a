"""A request with `create_only` or `expect_revision` never replaces what its caller has not read."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, PolicyRecord
from blixard.model.image import ImageRules, Placing
from blixard.model.network import NetworkSpec
from blixard.model.notification import NotificationTargetSpec, TargetType
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.placement import PlacementRules
from blixard.model.pool import PoolSpec
from blixard.model.problem import Severity
from blixard.model.replicated.commands import PutPolicy
from blixard.model.requests import policies as p
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import METHODS, Method
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.notifications import WebhookServer

VM = (VmSpec(name="a", image="tiny:1"), "vm", "description", ("b", "c"))
SCHEDULE = BackupScheduleSpec(name="a", all_vms=True, every_seconds=600, paused=True)
HOOK = NotificationTargetSpec(name="a", type=TargetType.WEBHOOK, min_severity=Severity.CRITICAL)
CASES: dict[str, tuple[Any, str, str, tuple[object, object]]] = {
    "ApplyVm": VM,
    "UpdateVm": VM,
    "SetBackupSchedule": (SCHEDULE, "schedule", "every_seconds", (1200, 1800)),
    "SetOffsiteCopy": (OffsiteCopySpec(name="far", paused=True), "copy", "rate_mib", (1, 2)),
    "SetNetwork": (NetworkSpec(name="a"), "network", "mtu", (1300, 1400)),
    "SetPool": (PoolSpec(name="a", path="/mnt/no-such-pool"), "pool", "tenant", ("b", "c")),
    "SetDeviceClass": (
        DeviceClassSpec(name="a", ids=("10de:2236",)),
        "device_class",
        "tenants",
        (("b",), ("c",)),
    ),
    "SetSecurityGroup": (SecurityGroupSpec(name="a"), "group", "description", ("b", "c")),
}
"""Method -> the initial spec, the field of the reply, and a field with two new values."""
UPDATES = [
    method
    for method in METHODS
    if {"spec", "update_mask"} <= set(method.request.__struct_fields__)
    and method.name not in {"AdoptUnusedData", "AdoptVm", "CloneVm"}  # these only create
]


async def add_bucket(node: InProcessNode) -> None:
    # The copy is paused, so the bucket file need not exist.
    backup = replace(node.settings.backup, buckets={"far": str(node.root / "far.toml")})
    await node.stop()
    node.settings = replace(node.settings, backup=backup)
    await node.start()


@pytest.mark.parametrize("method", UPDATES, ids=lambda method: method.name)
async def test_one_of_two_concurrent_updates_wins(node: InProcessNode, method: Method) -> None:
    spec, kind, field, values = CASES[method.name]
    build: Any = method.request

    async def assert_conflict(request: Any) -> None:
        with pytest.raises(BlixardError) as caught:
            await node.call(method.key, request)
        assert (caught.value.code, caught.value.field) == (Code.CONFLICT, "expect_revision")

    await assert_conflict(build(spec=spec, expect_revision=1))
    if kind == "copy":
        await add_bucket(node)
    if kind == "vm":
        await node.apply("a", image="tiny:1")
        await node.wait("a", WaitCondition.STOPPED)
    options = {"allow_unencrypted": True} if kind == "copy" else {}
    revision = getattr(await node.call(method.key, build(spec=spec, **options)), kind).revision
    first, second = (
        build(spec=replace(spec, **{field: value}), update_mask=(field,), expect_revision=revision)
        for value in values
    )
    ids = {node.new_id(): first, node.new_id(): second}
    calls = (node.call(method.key, request, request_id=key) for key, request in ids.items())
    results = dict(zip(ids, await asyncio.gather(*calls, return_exceptions=True), strict=True))
    (winner,) = (key for key in ids if not isinstance(results[key], BaseException))
    retried = getattr(await node.call(method.key, ids[winner], request_id=winner), kind)
    assert getattr(retried.spec, field) == getattr(ids.pop(winner).spec, field)
    (loser,) = ids.values()
    await assert_conflict(loser)
    if hasattr(loser, "dry_run"):
        await assert_conflict(replace(loser, dry_run=True))
    reply = await node.call(method.key, replace(loser, expect_revision=retried.revision))
    assert getattr(getattr(reply, kind).spec, field) == getattr(loser.spec, field)


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with WebhookServer() as server:
        yield server.url


def settings_request(kind: str, number: int, sha256: str, url: str) -> Any:
    text = f"// {number}\npermit (principal, action, resource);"
    placing = Placing(pins=(f"rack={number}",))
    return {
        "policy": p.SetPolicyRequest(name="a", text=text),
        "quota": p.SetTenantQuotaRequest(tenant="a", limits=Amounts(vms=number)),
        "defaults": r.SetImageRulesRequest(ImageRules(versions=number), ("versions",)),
        "target": r.SetNotificationTargetRequest(HOOK, url=f"{url}/{number}"),
        "placement": r.SetPlacementRulesRequest(
            PlacementRules(balance_moves_per_hour=number + 10), ("balance_moves_per_hour",)
        ),
        "retention": r.SetVmRetentionRequest(seconds=number * 3600),
        "volume": r.ApplyVolumeRequest(name="a", size_mib=number),
        "image": r.ApplyVmImageRequest(
            name="tiny",
            version="1",
            sha256=sha256,
            metadata={"number": str(number)},
            placing=placing,
            placing_mask=("pins",),
        ),
    }[kind]


@pytest.mark.parametrize(
    "kind", ["policy", "quota", "defaults", "image", "target", "placement", "retention", "volume"]
)
async def test_updates_without_a_mask_or_a_spec_have_a_revision(
    node: InProcessNode, kind: str, url: str
) -> None:
    async def update(number: int, revision: int) -> int:
        request = settings_request(kind, number, node.state.images["tiny:1"].sha256, url)
        key = next(method.key for method in METHODS if method.request is type(request))
        reply = await node.call(key, replace(request, expect_revision=revision))
        return int(getattr(reply, kind, reply).revision)

    first = await update(1, 0)
    results = await asyncio.gather(update(2, first), update(3, first), return_exceptions=True)
    (second,) = (result for result in results if isinstance(result, int))
    (error,) = (result for result in results if isinstance(result, BlixardError))
    assert error.code is Code.CONFLICT
    with pytest.raises(BlixardError) as caught:
        await update(4, first)
    assert (caught.value.code, caught.value.field) == (Code.CONFLICT, "expect_revision")
    assert await update(4, second) not in {first, second}


CREATIONS = [method for method in METHODS if "create_only" in method.request.__struct_fields__]
SETTINGS = {
    "SetPolicy": "policy",
    "SetTenantQuota": "quota",
    "SetNotificationTarget": "target",
    "ApplyVolume": "volume",
}


def creation(method: Method, number: int, url: str) -> Any:
    """Return one of two requests that create different resources with the same name."""
    if method.name in SETTINGS:
        return replace(
            settings_request(SETTINGS[method.name], number + 1, "", url), create_only=True
        )
    spec, kind, field, values = CASES[method.name]
    build: Any = method.request
    options = {"allow_unencrypted": True} if kind == "copy" else {}
    return build(spec=replace(spec, **{field: values[number]}), create_only=True, **options)


@pytest.mark.parametrize("method", CREATIONS, ids=lambda method: method.name)
async def test_one_of_two_concurrent_creations_wins(
    node: InProcessNode, method: Method, url: str
) -> None:
    if method.name == "SetOffsiteCopy":
        await add_bucket(node)
    ids = {node.new_id(): creation(method, number, url) for number in (0, 1)}
    calls = (node.call(method.key, request, request_id=key) for key, request in ids.items())
    results = dict(zip(ids, await asyncio.gather(*calls, return_exceptions=True), strict=True))
    (winner,) = (key for key in ids if not isinstance(results[key], BaseException))
    assert (await node.call(method.key, ids.pop(winner), request_id=winner)).changed
    (loser,) = ids.values()
    dry_runs = [replace(loser, dry_run=True)] if hasattr(loser, "dry_run") else []
    for request in (loser, *dry_runs):
        with pytest.raises(BlixardError, match="already exists") as caught:
            await node.call(method.key, request)
        assert caught.value.code is Code.ALREADY_EXISTS


async def test_a_creation_does_not_update_the_vm_with_its_new_name(node: InProcessNode) -> None:
    await node.apply("b", image="tiny:1")
    spec = VmSpec(name="a", description="replaced")
    request = r.ApplyVmRequest(spec, new_name="b", create_only=True)
    with pytest.raises(BlixardError, match="VM b already exists"):
        await node.call("VmService/ApplyVm", request)


async def test_a_command_that_creates_a_policy_replaces_none(node: InProcessNode) -> None:
    """Two calls rarely overlap, because their policies are validated one after the other."""
    policy = PolicyRecord(name="a", text="permit (principal, action, resource);")
    await node.propose(PutPolicy(policy=policy, before=None))
    await node.propose(PutPolicy(policy=replace(policy, text=f"\n{policy.text}"), before=None))
    assert node.state.policies["a"].text == policy.text


BOUND_TO_UUID = [method for method in METHODS if "expect_uuid" in method.request.__struct_fields__]
REQUIRED = {"name": "a", "vm_name": "a", "spec": VmSpec(name="a"), "snapshot": "s", "image": "tiny"}


async def test_no_call_acts_on_the_successor_of_its_resource(node: InProcessNode) -> None:
    await node.apply("a", image="tiny:1")
    await node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name="a", size_mib=1))
    for method in BOUND_TO_UUID:
        build: Any = method.request
        fields = {key: REQUIRED[key] for key in REQUIRED if key in build.__struct_fields__}
        extra = {"volume": "v"} if method.name == "RestoreVmDisk" else {}
        request = build(**fields, **extra, expect_uuid="former")
        with pytest.raises(BlixardError, match="has its name now") as caught:
            if method.name in {"BackupVm", "RestoreVm", "RestoreVmDisk"}:
                await anext(node.stream(method.key, request))
            else:
                await node.call(method.key, request)
        assert (caught.value.code, caught.value.field) == (Code.CONFLICT, "expect_uuid")


async def test_a_deletion_with_a_uuid_can_be_retried(node: InProcessNode) -> None:
    await node.apply("a", image="tiny:1")
    await node.wait("a", WaitCondition.STOPPED)
    (uuid,) = node.state.vms
    request, key = r.DeleteVmRequest(name="a", expect_uuid=uuid), node.new_id()
    await node.call("VmService/DeleteVm", request, request_id=key)
    await node.wait("a", WaitCondition.ABSENT)
    await node.call("VmService/DeleteVm", request, request_id=key)
    with pytest.raises(BlixardError, match="was deleted or renamed"):
        await node.call("VmService/ApplyVm", r.ApplyVmRequest(VM[0], expect_uuid=uuid))
