"""Pagination of list methods."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.services.base.pages import paginate
from tests.support.clusters.in_process_node import InProcessNode


async def pages(node: InProcessNode, key: str, request: Any, field: str) -> list[tuple]:
    found = []
    while True:
        reply = await node.call(key, request)
        found.append(getattr(reply, field))
        if not reply.next_page_token:
            return found
        request = replace(request, page_token=reply.next_page_token)


async def test_pages_concatenate_to_the_complete_list(node: InProcessNode) -> None:
    for number in range(4):
        await node.upload(b"boot" * (number + 1), version=str(9 - number))
        await node.call("VolumeService/CreateVolume", r.CreateVolumeRequest(f"v{number}", 1))
    for key, request, field, sizes in (
        ("VmImageService/ListVmImages", r.ListVmImagesRequest(), "images", [2, 2, 1]),
        ("VolumeService/ListVolumes", r.ListVolumesRequest(), "volumes", [2, 2]),
    ):
        (complete,) = await pages(node, key, request, field)
        found = await pages(node, key, replace(request, page_size=2), field)
        assert [len(item) for item in found] == sizes
        assert [(item.name, getattr(item, "version", "")) for part in found for item in part] == [
            (item.name, getattr(item, "version", "")) for item in complete
        ]


async def test_changes_between_pages_do_not_shift_items(node: InProcessNode) -> None:
    for name in "bcdef":
        await node.apply(name, image="tiny", labels={"kept": str(name != "d")})
    request = r.ListVmsRequest(labels={"kept": "True"}, page_size=2)
    first = await node.call("VmService/ListVms", request)
    assert [vm.spec.name for vm in first.vms] == ["b", "c"]
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="c", force=True))
    await node.until(lambda: node.state.vm("c") is None)
    await node.apply("a", image="tiny", labels={"kept": "True"})
    last = await node.call("VmService/ListVms", replace(request, page_token=first.next_page_token))
    assert ([vm.spec.name for vm in last.vms], last.next_page_token) == (["e", "f"], "")
    for wrong in ("2", "é", "AAAA"):
        with pytest.raises(BlixardError, match="next_page_token") as caught:
            await node.call("VmService/ListVms", replace(request, page_token=wrong))
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "page_token")


def test_pagination_in_descending_order() -> None:
    request, found = r.ListOperationsRequest(page_size=2), []
    for _ in range(3):
        part, token = paginate([9, 7, 5, 3, 1], request, lambda at: ("", at, ""), descending=True)
        found.append(part)
        request = replace(request, page_token=token)
    assert (found, token) == ([(9, 7), (5, 3), (1,)], "")
