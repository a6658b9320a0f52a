"""An update with `expect_revision` never replaces a change that its caller has not read."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.device import DeviceClassSpec
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts
from blixard.model.image import ImageRules, Placing
from blixard.model.network import NetworkSpec
from blixard.model.offsite import OffsiteCopySpec
from blixard.model.pool import PoolSpec
from blixard.model.requests import policies as p
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityGroupSpec
from blixard.model.vm import VmSpec, WaitCondition
from blixard.schema.methods import METHODS, Method
from tests.support.clusters.in_process_node import InProcessNode

VM = (VmSpec(name="a", image="tiny:1"), "vm", "description", ("b", "c"))
SCHEDULE = BackupScheduleSpec(name="a", all_vms=True, every_seconds=600, paused=True)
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
        # The copy is paused, so the bucket file need not exist.
        backup = replace(node.settings.backup, buckets={"far": str(node.root / "far.toml")})
        await node.stop()
        node.settings = replace(node.settings, backup=backup)
        await node.start()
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


def settings_request(kind: str, number: int, sha256: str) -> Any:
    text = f"// {number}\npermit (principal, action, resource);"
    placing = Placing(pins=(f"rack={number}",))
    return {
        "policy": p.SetPolicyRequest(name="a", text=text),
        "quota": p.SetTenantQuotaRequest(tenant="a", limits=Amounts(vms=number)),
        "defaults": r.SetImageRulesRequest(ImageRules(versions=number), ("versions",)),
        "image": r.ApplyVmImageRequest(
            name="tiny",
            version="1",
            sha256=sha256,
            metadata={"number": str(number)},
            placing=placing,
            placing_mask=("pins",),
        ),
    }[kind]


@pytest.mark.parametrize("kind", ["policy", "quota", "defaults", "image"])
async def test_settings_without_a_counter_have_a_revision(node: InProcessNode, kind: str) -> None:
    async def update(number: int, revision: int) -> int:
        request = settings_request(kind, number, node.state.images["tiny:1"].sha256)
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
