"""The actions for which the move of a volume to another pool is authorized."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.requests.policies import SetPolicyRequest
from blixard.services.unused.selection import finder_for
from tests.services.pools.test_pools import put, quick_pools
from tests.support.clusters.in_process_node import InProcessNode

__all__ = ["quick_pools"]

APPLY = "VolumeService/ApplyVolume"


@pytest.mark.parametrize(
    ("effect", "method", "role", "allowed"),
    [
        ("permit", "ResizeVolume", Role.VIEWER, ["grow"]),
        ("permit", "ApplyVolume", Role.VIEWER, ["grow", "move", "both"]),
        ("forbid", "ResizeVolume", Role.OPERATOR, []),
    ],
)
async def test_a_move_needs_more_than_the_permission_to_resize(
    node: InProcessNode, effect: str, method: str, role: Role, allowed: list[str]
) -> None:
    await put(node)
    await node.call(APPLY, r.ApplyVolumeRequest(name="data", size_mib=4))
    text = f'{effect} (principal, action == Action::"VolumeService/{method}", resource);'
    await node.call("PolicyService/SetPolicy", SetPolicyRequest(name="volumes", text=text))
    succeeded = []
    for change, size_mib, pool in (("grow", 8, ""), ("move", 4, "fast"), ("both", 8, "fast")):
        request = r.ApplyVolumeRequest(name="data", size_mib=size_mib, pool=pool, dry_run=True)
        try:
            await node.call(APPLY, request, role=role)
            succeeded.append(change)
        except BlixardError as error:
            assert error.code is Code.PERMISSION_DENIED
    assert succeeded == allowed


async def test_unused_data_needs_an_administrator_for_all_tenants(node: InProcessNode) -> None:
    requests = {
        "List": r.ListUnusedDataRequest(),
        "Adopt": r.AdoptUnusedDataRequest(id="1a"),
        "Delete": r.DeleteUnusedDataRequest(id="1a"),
    }
    for verb, request in requests.items():
        for caller in ({"role": Role.OPERATOR}, {"role": Role.ADMIN, "tenants": ("acme",)}):
            with pytest.raises(BlixardError) as caught:
                await node.call(f"UnusedDataService/{verb}UnusedData", request, **caller)
            assert caught.value.code is Code.PERMISSION_DENIED


def test_unused_data_handlers_refuse_a_tenant_whatever_the_authorizer_decides() -> None:
    ctx = Mock()
    ctx.call.principal.tenants = ("acme",)
    with pytest.raises(BlixardError, match="use a token for all tenants"):
        finder_for(ctx, "")
