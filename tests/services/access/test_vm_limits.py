"""A quota's default and highest settings for each VM."""

from __future__ import annotations

import math
from typing import Any

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.governing import LIMITED_SETTINGS, Amounts, VmLimits
from blixard.model.vm import NicSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up, expect_error, init, restore

ACME: dict[str, Any] = {"role": Role.OPERATOR, "tenants": ("acme",)}
NEW_VM: dict[str, Any] = {"image": "own", "nics": (NicSpec(network="nat"),), **ACME}
MAXIMUMS = (200, 1.5, 100, 500, 50)


@pytest.fixture
async def node(node: InProcessNode) -> InProcessNode:
    await node.upload(b"boot" * 128, name="own", tenant="acme")
    return node


async def limit(node: InProcessNode, tenant: str = "acme", **limits: Any) -> None:
    await client_of(node).set_quota(tenant, Amounts(), vm_limits=VmLimits(**limits))


async def limit_all(node: InProcessNode, **defaults: Any) -> None:
    names = (f"max_{name}" for name in LIMITED_SETTINGS)
    await limit(node, **dict(zip(names, MAXIMUMS, strict=True)), **defaults)


def settings(node: InProcessNode, name: str = "web1") -> tuple[float, ...]:
    return tuple(getattr(node.vm(name).spec, setting) for setting in LIMITED_SETTINGS)


async def test_a_new_vm_gets_the_default_or_else_the_maximum(node: InProcessNode) -> None:
    await limit_all(node, default_cpu_limit=0.5, default_disk_limit_iops=100)
    await client_of(node).set_quota("acme", Amounts(vms=9))  # keeps the limits for each VM
    await node.apply(disk_limit_iops=300, **NEW_VM)
    assert settings(node) == (0, 0.5, 100, 300, 50)


async def test_a_tenant_can_neither_exceed_nor_remove_a_limit(node: InProcessNode) -> None:
    await limit_all(node)
    await node.apply(**NEW_VM)
    for name, maximum in zip(LIMITED_SETTINGS, MAXIMUMS, strict=True):
        await node.apply(**{name: maximum}, **ACME)
        attempts = [
            node.apply(**{name: maximum + 1}, **ACME),
            node.apply("new", **{name: maximum + 1}, **NEW_VM),
        ]
        if name != "cpu_weight":
            attempts.append(node.apply(update_mask=(name,), **ACME))
        for attempt in attempts:
            error = await expect_error(attempt)
            assert (error.code, error.field) == (Code.RESOURCE_EXHAUSTED, f"spec.{name}")
    assert settings(node) == MAXIMUMS
    assert "network 'user'" in (await expect_error(node.apply("new", image="own", **ACME))).message


async def test_any_quota_keeps_a_tenant_at_the_normal_weight(node: InProcessNode) -> None:
    await client_of(node).set_quota("*", Amounts(vms=9))
    error = await expect_error(node.apply(cpu_weight=101, **NEW_VM))
    assert error.message == "quota max_cpu_weight of tenant acme is 100: 101 was requested"
    await node.apply(image="tiny", cpu_weight=101)
    await node.apply(update_mask=("cpu_weight",))
    assert node.vm("web1").spec.cpu_weight == 0


async def test_an_existing_vm_keeps_its_settings_but_its_copies_do_not(node: InProcessNode) -> None:
    await node.apply(cpu_weight=900, disk_limit_iops=9000, **NEW_VM)
    await node.wait("web1", WaitCondition.DEFINED)
    await init(node)
    await back_up(node)
    await limit_all(node)
    await node.apply(disk_limit_iops=8000, description="still too fast", **ACME)
    await expect_error(node.apply(disk_limit_iops=8001, **ACME))
    error = await expect_error(node.apply("clone", clone_of="web1", cpu_limit=2.0, **ACME))
    assert error.field == "spec.cpu_limit"
    cloned = await node.apply("clone", clone_of="web1", **ACME)
    restored = await restore(node, new_name="restored")
    warning = "cpu_weight is lowered from 900 to 200, the maximum of tenant acme"
    assert warning in cloned.warnings and warning in restored.warnings
    assert settings(node) == (900, 0, 0, 8000, 0)
    assert settings(node, "clone") == settings(node, "restored") == MAXIMUMS


async def test_an_undelete_lowers_a_vm_to_the_current_maximums(node: InProcessNode) -> None:
    client = client_of(node)
    await client.set_vm_retention(3600)
    await node.apply(cpu_limit=2.0, **NEW_VM)
    await node.wait("web1", WaitCondition.DEFINED)
    await client.delete_vm("web1")
    await node.until(lambda: node.state.vm("web1") is None)
    await limit(node, max_cpu_limit=0.5)
    reply = await client.undelete_vm("web1")
    assert node.vm("web1").spec.cpu_limit == 0.5
    assert reply.warnings == ("cpu_limit is lowered from 2 to 0.5, the maximum of tenant acme",)


async def test_a_transfer_lowers_a_vm_to_the_maximums_of_its_new_tenant(
    node: InProcessNode,
) -> None:
    await node.apply(**NEW_VM)
    await node.wait("web1", WaitCondition.DEFINED)
    await limit(node, "lab", max_cpu_limit=0.5)
    assert "update cpu_limit" in (await node.apply(new_tenant="lab")).actions
    assert node.vm("web1").spec.cpu_limit == 0.5


@pytest.mark.parametrize(
    "limits",
    [
        {"default_cpu_limit": 2.0, "max_cpu_limit": 1.0},
        {"max_cpu_limit": 0.001},
        {"max_cpu_limit": math.inf},
        {"max_cpu_weight": 10_001},
    ],
)
async def test_impossible_limits_are_refused(node: InProcessNode, limits: dict[str, Any]) -> None:
    error = await expect_error(limit(node, **limits))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, f"vm_limits.{next(iter(limits))}")
