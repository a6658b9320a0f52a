"""The checks of `host_is_off` in a restore that need no second node."""

from __future__ import annotations

from blixard.model.cluster import Role
from blixard.model.errors import Code
from tests.support.node import InProcessNode
from tests.support.vm_backups import back_up, refusal, restore


async def test_host_is_off_takes_an_admin_and_a_vm_to_replace(node: InProcessNode) -> None:
    await back_up(node)
    denied = await refusal(restore(node, replace=True, host_is_off=True, role=Role.OPERATOR))
    assert (denied.code, denied.field) == (Code.PERMISSION_DENIED, "host_is_off")
    for field, fields in (
        ("host_is_off", {"host_is_off": True}),
        ("from_node", {"from_node": "n"}),
    ):
        invalid = await refusal(restore(node, **fields))
        assert (invalid.code, invalid.field) == (Code.INVALID_ARGUMENT, field)
