"""Adopting libvirt domains that Blixard does not manage."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from blixard.hypervisor.disks.qemu_nbd import serve_disk
from blixard.hypervisor.disks.volume_files import create_volume
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, Power, VmSpec, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
ADOPT, LIST = "VmService/AdoptVm", "VmService/ListForeignDomains"
DELETE = "UnusedDataService/DeleteUnusedData"
CONTENT = b"somebody's data" * 1000
MAC = "52:54:00:ad:00:01"


@pytest.fixture
async def foreign(node: InProcessNode, tmp_path: Path) -> AsyncIterator[Path]:
    """Define the domains `legacy` and `busy` (running), and yield the disk of `legacy`."""
    disk = tmp_path / "legacy.img"
    disk.write_bytes(CONTENT)
    legacy = ForeignDomain(
        name="legacy", uuid="u", vcpus=2, memory_mib=48, macs=(MAC,), disk_path=str(disk)
    )
    busy = ForeignDomain(name="busy", uuid="b", problem="it is running: shut it down first")
    node.backend.foreign_domains.extend((legacy, busy))
    yield disk
    assert disk.read_bytes() == CONTENT, "the original disk is never changed"


async def adopt(
    node: InProcessNode, domain: str = "legacy", name: str = "web1", **fields: Any
) -> list[r.AdoptProgress]:
    call_options = {key: fields.pop(key) for key in ("request_id", "role") if key in fields}
    power = fields.pop("power", None)
    spec = VmSpec(name=name, **fields)
    request = r.AdoptVmRequest(domain=domain, spec=spec, power=power)
    return [item async for item in node.stream(ADOPT, request, **call_options)]


async def refusal(node: InProcessNode, *given: Any, **fields: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await adopt(node, *given, **fields)
    return caught.value


async def test_adopted_domain_becomes_an_independent_vm(node: InProcessNode, foreign: Path) -> None:
    last = (await adopt(node, power=Power.RUNNING))[-1]
    assert last.vm is not None and last.vm.uuid != "u"
    await node.wait("web1", W.RUNNING)
    vm = node.vm("web1")
    assert (vm.spec.vcpus, vm.spec.memory_mib, vm.spec.hostname) == (2, 48, "web1")
    assert vm.spec.nics == (NicSpec(mac=MAC),)
    assert node.images.path(vm.image_sha256).read_bytes() == CONTENT
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", W.ABSENT)
    listed = (await node.call(LIST, r.ListForeignDomainsRequest())).domains
    assert [item.name for item in listed] == ["busy", "legacy"], "deleting the VM keeps the domain"


async def test_given_fields_override_those_of_the_domain(
    node: InProcessNode, foreign: Path
) -> None:
    await adopt(node, vcpus=1, labels={"a": "b"}, hostname="old.example", disk_mib=4)
    spec = node.vm("web1").spec
    assert (spec.vcpus, spec.memory_mib, spec.labels) == (1, 48, {"a": "b"})
    assert (spec.hostname, spec.disk_mib) == ("old.example", 4)
    await adopt(node, name="web2")
    assert node.vm("web2").spec.nics[0].mac not in {"", MAC}, "MAC addresses stay unique"
    assert node.vm("web2").image == node.vm("web1").image


async def test_an_adopted_vm_is_isolated_unless_the_request_says_otherwise(
    node: InProcessNode, foreign: Path
) -> None:
    await adopt(node)
    request = r.AdoptVmRequest(domain="legacy", spec=VmSpec(name="old"), update_mask=("isolation",))
    assert [item async for item in node.stream(ADOPT, request)]
    assert [node.vm(name).spec.isolation for name in ("web1", "old")] == ["standard", "none"]


async def test_refused_adoption_changes_nothing(node: InProcessNode, foreign: Path) -> None:
    await node.apply("taken", image="tiny")
    await node.wait("taken", W.DEFINED)
    before = node.digest()
    for domain, name, code, field in (
        ("none", "web1", Code.NOT_FOUND, "domain"),
        ("busy", "web1", Code.FAILED_PRECONDITION, "domain"),
        ("", "web1", Code.INVALID_ARGUMENT, "domain"),
        ("a" * 10_000, "web1", Code.INVALID_ARGUMENT, "domain"),
        ("a\nb", "web1", Code.INVALID_ARGUMENT, "domain"),
        ("legacy", "legacy", Code.INVALID_ARGUMENT, "spec.name"),
        ("legacy", "taken", Code.ALREADY_EXISTS, "spec.name"),
        ("legacy", "a" * 10_000, Code.INVALID_ARGUMENT, "spec.name"),
    ):
        error = await refusal(node, domain, name)
        assert (error.code, error.field) == (code, field), (domain[:20], name[:20])
        assert len(error.message) < 500
    assert (await refusal(node, image="tiny")).field == "spec.image"
    assert (await refusal(node, disk_mib=2**20 * 70)).code is Code.INVALID_ARGUMENT
    assert (await refusal(node, memory_mib=9000)).code is Code.RESOURCE_EXHAUSTED
    assert (await refusal(node, role=Role.OPERATOR)).code is Code.PERMISSION_DENIED
    with pytest.raises(BlixardError) as caught:
        await node.call(LIST, r.ListForeignDomainsRequest(), role=Role.OPERATOR)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert node.digest() == before
    assert len(await node.images.list()) == 1, "nothing stays in the store"


async def test_repeated_request_copies_the_disk_once(node: InProcessNode, foreign: Path) -> None:
    request_id = node.new_id()
    first = (await adopt(node, request_id=request_id))[-1].vm
    second = (await adopt(node, request_id=request_id))[-1].vm
    assert first is not None and second is not None and first.uuid == second.uuid
    assert node.calls["export_foreign"] == 1


async def test_volume_is_created_with_the_adopted_vm(node: InProcessNode, foreign: Path) -> None:
    await adopt(node, disks=(DiskSpec(volume="data", size_mib=4),))
    await node.wait("web1", W.DEFINED)
    assert node.state.volumes["data"].size_mib == 4
    attached_to = node.state.vm_by_volume("data")
    assert attached_to is not None and attached_to.name == "web1"


async def test_leftovers_of_an_unknown_vm_can_be_adopted_or_deleted(node: InProcessNode) -> None:
    """A host that was removed with its data and joined again has such leftovers."""
    uuids = {}
    for name in ("old1", "old2"):
        await node.apply(name, image="tiny")
        await node.wait(name, W.DEFINED)
        uuids[name] = node.vm(name).uuid
        domain = node.backend._records[uuids[name]].domain
        await node.apply(name, state=DesiredState.ABSENT)
        await node.wait(name, W.ABSENT)
        await node.backend.define(domain)

    listed = (await node.call(LIST, r.ListForeignDomainsRequest())).domains
    assert [(item.name, item.left_over) for item in listed] == [("old1", True), ("old2", True)]
    assert (await adopt(node, "old1", "new1"))[-1].vm is not None
    await node.call(DELETE, r.DeleteUnusedDataRequest(id=uuids["old1"]))
    assert not (node.root / "vms" / uuids["old1"]).exists()
    listed = (await node.call(LIST, r.ListForeignDomainsRequest())).domains
    assert [item.name for item in listed] == ["old2"]


@pytest.mark.parametrize("options", [[], ["--read-only"]])
async def test_open_volume_is_not_deleted(node: InProcessNode, options: list[str]) -> None:
    path = node.root / "volumes" / f"{uuid4()}.qcow2"
    await create_volume(path, 2**20)
    request = r.DeleteUnusedDataRequest(id=path.stem)
    async with serve_disk(path, ("",), *options):
        with pytest.raises(BlixardError, match="a guest or a program has"):
            await node.call(DELETE, request)
    assert path.exists()
    await node.call(DELETE, request)
    assert not path.exists()


async def test_only_leftovers_can_be_deleted(node: InProcessNode, foreign: Path) -> None:
    await node.apply("web1", image="tiny")
    await node.wait("web1", W.DEFINED)
    for key in ("u", node.vm("web1").uuid):
        with pytest.raises(BlixardError, match="has no entry"):
            await node.call(DELETE, r.DeleteUnusedDataRequest(id=key))
    assert await node.backend.observe(node.vm("web1").uuid) is not None


async def test_base_images_of_leftover_disks_are_kept(node: InProcessNode) -> None:
    (image,) = await node.images.list()
    disk, base = node.root / "vms" / str(uuid4()) / "disk.qcow2", node.images.path(image.sha256)
    disk.parent.mkdir()
    command = ["qemu-img", "create", "-q", "-u", "-f", "qcow2", "-F", "raw", "-b", base, disk]
    subprocess.run([*command, "1M"], check=True)
    await node.call(
        "VmImageService/DeleteVmImage", r.DeleteVmImageRequest(name="tiny", version="1")
    )
    assert base.exists()
    disk.unlink()
    await node.pipeline.import_tracker.sweep()
    assert not base.exists()
