"""The checks of `host_is_off` in a restore that need no second node."""

from __future__ import annotations

from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.replicated.commands import NoteSilence
from blixard.model.requests import RestoreVmRequest
from blixard.services.backup.routing import store_node
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import back_up, expect_error, restore


async def test_host_is_off_requires_an_admin_and_a_vm_to_replace(node: InProcessNode) -> None:
    await back_up(node)
    denied = await expect_error(restore(node, replace=True, host_is_off=True, role=Role.OPERATOR))
    assert (denied.code, denied.field) == (Code.PERMISSION_DENIED, "host_is_off")
    for field, fields in (
        ("host_is_off", {"host_is_off": True}),
        ("from_node", {"from_node": "n"}),
    ):
        invalid = await expect_error(restore(node, **fields))
        assert (invalid.code, invalid.field) == (Code.INVALID_ARGUMENT, field)


def test_without_host_is_off_the_named_node_explains_the_refusal() -> None:
    state = told(cluster(record("b", node="n2")), NoteSilence(node="n2", silent=True))
    assert store_node(state, "n3", RestoreVmRequest(name="b", replace=True, node="n1")) == "n1"
    assert store_node(state, "n3", RestoreVmRequest(name="b", replace=True)) == "n3"
