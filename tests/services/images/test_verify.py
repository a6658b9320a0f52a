"""VerifyVmImage, and the repair of a damaged image by the next import."""

from __future__ import annotations

import hashlib

import pytest

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import DesiredState, WaitCondition
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode

SHA = hashlib.sha256(CONTENT).hexdigest()
KEY = "VmImageService/VerifyVmImage"
TINY = r.VerifyVmImageRequest(name="tiny", version="1")


async def verdict(node: InProcessNode, request: r.VerifyVmImageRequest = TINY) -> str:
    *_, last = [item async for item in node.stream(KEY, request)]
    assert last.done and last.done_bytes == last.total_bytes == len(CONTENT)
    return str(last.problem)


async def damaged_on(node: InProcessNode) -> tuple[str, ...]:
    reply = await node.call("VmImageService/GetVmImage", r.GetVmImageRequest(name="tiny"))
    listed = await node.call("VmImageService/ListVmImages", r.ListVmImagesRequest())
    assert listed.images == (reply.image,)
    return tuple(reply.image.damaged_on)


def corrupt(node: InProcessNode) -> None:
    path = node.images.path(SHA)
    path.chmod(0o644)
    path.write_bytes(CONTENT[:-1] + b"?")


async def test_intact_image_verifies_without_a_state_change(node: InProcessNode) -> None:
    digest = node.digest()
    assert await verdict(node) == ""
    assert node.digest() == digest


async def test_damage_is_reported_blocks_new_vms_and_is_repaired_by_an_import(
    node: InProcessNode,
) -> None:
    await node.apply("old", image="tiny", state=DesiredState.STARTED)
    await node.wait("old", WaitCondition.RUNNING)
    corrupt(node)
    assert hashlib.sha256(CONTENT[:-1] + b"?").hexdigest() in await verdict(node)
    assert await damaged_on(node) == ("n1",)
    with pytest.raises(BlixardError, match="import the same file again as tiny:1") as caught:
        await node.apply("new", image="tiny")
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "spec.image")
    await node.wait("old", WaitCondition.RUNNING)
    apply = r.ApplyVmImageRequest(name="tiny", version="1", sha256=SHA)
    assert (await node.call("VmImageService/ApplyVmImage", apply)).needs_content
    repaired = await node.upload(CONTENT, sha256=SHA)
    assert repaired.changed and repaired.image is not None
    assert repaired.image.damaged_on == await damaged_on(node) == ()
    assert not (await node.upload(CONTENT, sha256=SHA)).changed
    assert node.images.path(SHA).read_bytes() == CONTENT
    assert await verdict(node) == ""
    await node.apply("newer", image="tiny")
    await node.wait("newer", WaitCondition.DEFINED)


async def test_verify_is_refused_for_a_viewer_or_a_missing_image(node: InProcessNode) -> None:
    with pytest.raises(BlixardError) as caught:
        await anext(node.stream(KEY, TINY, role=Role.VIEWER))  # type: ignore[call-overload]
    assert caught.value.code is Code.PERMISSION_DENIED
    with pytest.raises(BlixardError) as caught:
        await verdict(node, r.VerifyVmImageRequest(name="tiny", version="2"))
    assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "name")
