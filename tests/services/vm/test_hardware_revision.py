"""The hardware revision of new and existing VMs on an in-process node."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model import requests as r
from blixard.model.hardware import NEWEST_REVISION
from blixard.model.vm import DesiredState, VmSpec
from blixard.scheduler.vm.create import draft_record
from blixard.scheduler.vm.update import DesiredVm, given_fields
from blixard.state.cluster import ClusterState
from tests.services.vm.test_hardware import refusal
from tests.services.vm.test_identity import running_guest
from tests.support.clusters.in_process_node import InProcessNode


async def apply_revision(node: InProcessNode, revision: int, **fields: Any) -> r.ApplyVmReply:
    """Apply a revision with a mask, without which 0 would count as omitted."""
    mask = ("hardware_revision", "image")
    return await node.apply(image="tiny", hardware_revision=revision, update_mask=mask, **fields)


def revision_of_new_vm(state: ClusterState, revision: int = 0, **options: Any) -> int:
    spec = VmSpec(name="new", image="tiny", hardware_revision=revision)
    desired = DesiredVm(
        spec=spec, given=given_fields(spec, ()), state=DesiredState.PRESENT, **options
    )
    return draft_record(state, desired).spec.hardware_revision


async def test_new_vm_gets_the_newest_revision(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=DesiredState.STARTED)
    assert (await running_guest(node)).hardware_revision == NEWEST_REVISION
    assert not (await node.apply(image="tiny", state=DesiredState.STARTED)).changed


async def test_existing_vm_changes_its_revision_only_on_request(node: InProcessNode) -> None:
    await apply_revision(node, 0, state=DesiredState.STARTED)
    await running_guest(node)
    assert not (await node.apply(image="tiny")).changed
    await node.apply(state=DesiredState.RESTARTED, vcpus=2)
    assert (await running_guest(node)).hardware_revision == 0
    for revision in (1, 0):
        assert (await apply_revision(node, revision)).reboot_required
        await node.apply(state=DesiredState.RESTARTED)
        assert (await running_guest(node)).hardware_revision == revision
    error = await refusal(node.apply(hardware_revision=NEWEST_REVISION + 1))
    assert error.field == "spec.hardware_revision"


@pytest.mark.parametrize("revision", [0, 1])
async def test_copies_of_a_guest_keep_its_revision(node: InProcessNode, revision: int) -> None:
    await apply_revision(node, revision, state=DesiredState.STARTED)
    await running_guest(node)
    await node.call("VmService/CloneVm", r.CloneVmRequest(name="web1", spec=VmSpec(name="web2")))
    assert node.vm("web2").spec.hardware_revision == revision
    assert revision_of_new_vm(node.state, revision, has_saved_spec=True) == revision
