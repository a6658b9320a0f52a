"""Backups count against a tenant's quota once a backup limit is set."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec import UNSET

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import Amounts, BackupAmounts, TenantQuota
from blixard.model.requests import policies as g
from blixard.model.vm import DesiredState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    back_up,
    delete,
    expect_error,
    limit_backups,
    list_backups,
    store_path,
)

DISKS_MIB = 64 + 32


async def quota(node: InProcessNode, tenant: str = "default") -> TenantQuota:
    reply = await node.call("QuotaService/GetTenantQuota", g.GetTenantQuotaRequest(tenant))
    tenant_quota: TenantQuota = reply.quota
    return tenant_quota


@pytest.mark.parametrize("limit", [{"backups": 2}, {"backup_mib": 2 * DISKS_MIB}])
async def test_backups_are_limited_by_number_and_size(
    node: InProcessNode, limit: dict[str, Any]
) -> None:
    first = await back_up(node)
    await limit_backups(node, **limit)
    request_id = node.new_id()
    second = await back_up(node, request_id=request_id)
    error = await expect_error(back_up(node))
    ((name, maximum),) = limit.items()
    assert error.code is Code.RESOURCE_EXHAUSTED
    assert (
        f"quota {name} of tenant default is {maximum}: {maximum} used in store nas" in error.message
    )
    assert await back_up(node, request_id=request_id) == second
    assert (await quota(node)).backup_used == BackupAmounts(backups=2, backup_mib=2 * DISKS_MIB)
    await delete(node, first)
    await back_up(node)


async def test_which_backups_count(node: InProcessNode, other: InProcessNode) -> None:
    await other.upload(b"other" * 300)
    await other.apply(image="tiny")
    await back_up(other)
    await node.apply("theirs", image="tiny:1", tenant="acme")
    await back_up(node, "theirs")
    await back_up(node)
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await limit_backups(node, backups=5)
    assert (await quota(node)).backup_used == BackupAmounts(backups=1, backup_mib=DISKS_MIB)
    await limit_backups(node, "*", backups=1)
    assert "of tenant acme is 1" in (await expect_error(back_up(node, "theirs"))).message
    store_path(node).rename(node.root / "unmounted")
    assert (await quota(node)).backup_used is None


async def test_concurrent_backups_of_a_node_do_not_exceed_the_limit(node: InProcessNode) -> None:
    await limit_backups(node, backups=2)
    results = await asyncio.gather(*(back_up(node) for _ in range(5)), return_exceptions=True)
    assert sum(isinstance(result, BlixardError) for result in results) == 3
    assert len((await list_backups(node)).backups) == 2


async def test_older_client_leaves_backup_limits_unchanged(
    node: InProcessNode,
) -> None:
    await limit_backups(node, backups=2)
    await node.call(
        "QuotaService/SetTenantQuota", g.SetTenantQuotaRequest("default", Amounts(vms=9))
    )
    assert (await quota(node)).backup_limits == BackupAmounts(backups=2)
    await limit_backups(node)
    assert node.state.quotas["default"].backup_limits is UNSET
    events = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    changes = [item.event.fields async for item in events if "Quota" in item.event.method]
    assert changes == [("backups=2",), ("vms=9",), ("vms=0", "backups=0")]
