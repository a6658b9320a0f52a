"""Cloning and renaming VMs on an in-process node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import yaml
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import (
    DesiredState,
    DhcpIdentifier,
    NicSpec,
    Power,
    VmSpec,
    VmState,
    WaitCondition,
)
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT
SECRET = "#cloud-config\npassword: correct-horse\n"
OTHER = "#cloud-config\npassword: battery-staple\n"


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


def clone(new: str = "web2", *, source: str = "web1", **fields: object) -> r.CloneVmRequest:
    power = fields.pop("power", None)
    mask = fields.pop("update_mask", ())
    spec = VmSpec(name=new, **fields)  # type: ignore[arg-type]
    return r.CloneVmRequest(name=source, spec=spec, power=power, update_mask=mask)  # type: ignore[arg-type]


async def cloned(node: InProcessNode, new: str = "web2", **fields: object) -> None:
    await node.call("VmService/CloneVm", clone(new, **fields))
    await node.wait(new, W.DEFINED)


def disk(node: InProcessNode, name: str) -> Path:
    return node.root / "vms" / node.vm(name).uuid / "root.qcow2"


def seed(node: InProcessNode, name: str) -> bytes:
    return (node.root / "vms" / node.vm(name).uuid / "seed.iso").read_bytes()


async def create_source(node: InProcessNode, **fields: object) -> None:
    """Create the stopped VM web1 with data on its disk."""
    await node.apply(image="tiny", state=STOPPED, **fields)
    await node.wait("web1", W.DEFINED)
    with disk(node, "web1").open("a") as file:
        file.write("what the guest wrote\n")


class Gate:
    """Blocks the backend's disk copies until `opened` is set. `entered` signals a copy."""

    def __init__(self, node: InProcessNode) -> None:
        self.entered, self.opened = asyncio.Event(), asyncio.Event()
        self._node, self._copy = node, node.backend.copy_disk
        node.backend.copy_disk = self._wait  # type: ignore[method-assign]

    async def _wait(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        self.entered.set()
        while not self.opened.is_set():
            if not await on_progress(5, 10):
                return False
            await asyncio.sleep(0)
        return await self._copy(domain, source, on_progress)


@pytest.fixture
def gate(node: InProcessNode) -> Gate:
    return Gate(node)


async def test_clone_equals_its_source_except_for_its_identity(node: InProcessNode) -> None:
    await create_source(
        node,
        vcpus=2,
        memory_mib=256,
        labels={"role": "web"},
        description="shop",
        user_data=SECRET,
        nics=(NicSpec(), NicSpec()),
    )
    reply = await node.call("VmService/CloneVm", clone())
    assert reply.vm.status.state is VmState.CREATING
    await node.wait("web2", W.DEFINED)
    source, copy = node.vm("web1"), node.vm("web2")
    same = replace(copy.spec, name="web1", hostname="web1", nics=source.spec.nics)
    assert same == replace(source.spec, labels={}, dhcp_identifier=DhcpIdentifier.MAC)
    assert copy.spec.hostname == "web2"
    assert copy.uuid != source.uuid
    macs = {nic.mac for vm in (source, copy) for nic in vm.spec.nics}
    assert len(macs) == 4
    assert (copy.image, copy.image_sha256, copy.disk_bytes, copy.power) == (
        source.image,
        source.image_sha256,
        source.disk_bytes,
        Power.STOPPED,
    )
    assert copy.clone_of is UNSET, "the disk has been copied"
    assert disk(node, "web2").read_text() == disk(node, "web1").read_text()
    assert "what the guest wrote" in disk(node, "web2").read_text()
    assert b"correct-horse" in seed(node, "web2")
    assert copy.uuid.encode() in seed(node, "web2"), "its cloud-init instance id"
    assert node.state.vm("web1") == source, "nothing of the source has changed"


async def test_given_fields_override_those_of_the_source(node: InProcessNode) -> None:
    await create_source(
        node, vcpus=2, memory_mib=256, labels={"a": "b"}, user_data=SECRET, disk_mib=4
    )
    await cloned(
        node,
        vcpus=1,
        labels={"c": "d"},
        hostname="other.example",
        user_data=OTHER,
        disk_mib=8,
        nics=(NicSpec(mac="52:54:00:00:00:99"),),
        power=Power.RUNNING,
    )
    await node.wait("web2", W.RUNNING)
    spec = node.vm("web2").spec
    assert (spec.vcpus, spec.memory_mib, spec.labels) == (1, 256, {"c": "d"})
    assert (spec.hostname, spec.disk_mib) == ("other.example", 8)
    assert spec.nics == (NicSpec(mac="52:54:00:00:00:99"),)
    assert b"battery-staple" in seed(node, "web2") and b"correct-horse" not in seed(node, "web2")
    observed = await node.backend.observe(node.vm("web2").uuid)
    assert observed is not None and observed.disk_bytes == 8 << 20
    await cloned(node, "web3", update_mask=("labels", "user_data", "nics"))
    assert node.vm("web3").spec.labels == {}
    assert node.vm("web3").spec.nics == ()
    assert node.vm("web3").sealed_user_data is UNSET


async def test_clone_outlives_its_source_and_can_be_cloned(node: InProcessNode) -> None:
    await create_source(node)
    await cloned(node)
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    await node.call("VmService/CloneVm", clone("web3", source="web2", power=Power.RUNNING))
    await node.wait("web3", W.RUNNING)
    assert "what the guest wrote" in disk(node, "web3").read_text()
    request = r.DeleteVmImageRequest(name="tiny", version="1")
    error = await refusal(node.call("VmImageService/DeleteVmImage", request))
    assert "web2, web3" in error.message


@pytest.mark.parametrize(
    ("request_", "code", "field", "expected_text"),
    [
        (clone(source="none"), Code.NOT_FOUND, "name", "none"),
        (clone("web1"), Code.ALREADY_EXISTS, "spec.name", "web1"),
        (clone("on"), Code.ALREADY_EXISTS, "spec.name", "on"),
        (clone(image="other"), Code.FAILED_PRECONDITION, "spec.image", "tiny:1"),
        (clone(disk_mib=3), Code.INVALID_ARGUMENT, "spec.disk_mib", "4 MiB"),
        (clone(memory_mib=9000), Code.RESOURCE_EXHAUSTED, "spec.memory_mib", "8192"),
        (clone("a" * 10_000), Code.INVALID_ARGUMENT, "spec.name", "DNS|letters"),
        (clone("Bad"), Code.INVALID_ARGUMENT, "spec.name", "letters"),
        (clone(""), Code.INVALID_ARGUMENT, "spec.name", "letters"),
        (clone(source="a" * 10_000), Code.INVALID_ARGUMENT, "name", "letters"),
        (clone(power=Power.PAUSED), Code.INVALID_ARGUMENT, "power", "pause"),
    ],
)
async def test_invalid_clone_is_refused_and_changes_nothing(
    node: InProcessNode, request_: r.CloneVmRequest, code: Code, field: str, expected_text: str
) -> None:
    await create_source(node, disk_mib=4)
    await node.apply("on", image="tiny", state=STARTED)
    await node.wait("on", W.RUNNING)
    before = node.digest()
    error = await refusal(node.call("VmService/CloneVm", request_))
    assert (error.code, error.field) == (code, field)
    assert any(word in error.message for word in expected_text.split("|")), error.message
    assert len(error.message) < 500
    assert node.digest() == before


async def test_source_is_locked_while_it_is_copied(node: InProcessNode, gate: Gate) -> None:
    await create_source(node, disk_mib=4)
    await node.call("VmService/CloneVm", clone())
    await gate.entered.wait()
    calls: list[Callable[[], Awaitable[object]]] = [
        lambda: node.call("VmService/StartVm", r.StartVmRequest(name="web1")),
        lambda: node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1", force=True)),
        lambda: node.apply(state=STARTED),
        lambda: node.apply(state=ABSENT),
        lambda: node.apply(disk_mib=8),
    ]
    for call in calls:
        error = await refusal(call())
        assert error.code is Code.FAILED_PRECONDITION
        assert "web2" in error.message and "copied" in error.message
    error = await refusal(node.call("VmService/CloneVm", clone("web3", source="web2")))
    assert error.code is Code.FAILED_PRECONDITION
    assert "is itself being cloned" in error.message
    await node.apply(description="does not touch the disk")
    gate.opened.set()
    await node.wait("web2", W.DEFINED)
    for call in calls[2], calls[4]:
        await call()
    await node.wait("web1", W.RUNNING)


async def test_deleting_an_unfinished_clone_unlocks_its_source(
    node: InProcessNode, gate: Gate
) -> None:
    await create_source(node)
    await node.call("VmService/CloneVm", clone())
    await gate.entered.wait()
    uuid = node.vm("web2").uuid
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web2"))
    await node.apply(state=STARTED)
    await node.wait("web2", W.ABSENT)
    await node.wait("web1", W.RUNNING)
    assert not (node.root / "vms" / uuid).exists()
    assert not gate.opened.is_set()


async def test_copy_interrupted_by_a_daemon_restart_is_repeated(
    node: InProcessNode, gate: Gate
) -> None:
    await create_source(node)
    await node.call("VmService/CloneVm", clone(power=Power.RUNNING))
    await gate.entered.wait()
    async with asyncio.timeout(60):
        await node.stop()
    assert not gate.opened.is_set()
    await node.start()
    await node.wait("web2", W.RUNNING)
    assert "what the guest wrote" in disk(node, "web2").read_text()


async def test_copy_progress_is_reported(
    node: InProcessNode, gate: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.clone.PROGRESS_SECONDS", 0.0)
    await create_source(node)
    await node.call("VmService/CloneVm", clone())
    await node.until(lambda: "copying the disk of web1: 50 %" in node.vm("web2").report.message)
    assert node.vm("web2").state is VmState.CREATING
    gate.opened.set()
    await node.wait("web2", W.DEFINED)
    await node.until(lambda: node.vm("web2").report.message == "")


async def test_failed_copy_reports_its_cause_and_unlocks_the_source(node: InProcessNode) -> None:
    await create_source(node)
    full = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, _: full if operation == "copy_disk" else None
    await node.call("VmService/CloneVm", clone())
    error = await refusal(node.wait("web2", W.DEFINED))
    assert "the disk is full" in error.message
    assert node.vm("web2").state is VmState.FAILED
    await node.apply(state=STARTED)
    await node.wait("web1", W.RUNNING)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web2"))
    error = await refusal(node.wait("web2", W.RUNNING))
    node.fail = lambda operation, uuid: None
    await node.call("VmService/StartVm", r.StartVmRequest(name="web2"))
    error = await refusal(node.wait("web2", W.RUNNING))
    assert "is running: stop it first" in error.message
    await node.apply(state=STOPPED)
    await node.wait("web1", W.STOPPED)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web2"))
    await node.wait("web2", W.RUNNING)


async def test_clone_reports_that_its_source_was_deleted_after_a_failed_copy(
    node: InProcessNode,
) -> None:
    await create_source(node)
    broken = BlixardError(Code.RESOURCE_EXHAUSTED, "the disk is full")
    node.fail = lambda operation, _: broken if operation == "copy_disk" else None
    await node.call("VmService/CloneVm", clone())
    await refusal(node.wait("web2", W.DEFINED))
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web2"))
    error = await refusal(node.wait("web2", W.RUNNING))
    assert "was deleted before its disk was copied: delete web2 too" in error.message
    await node.apply("web2", state=ABSENT)
    await node.wait("web2", W.ABSENT)
    assert list((node.root / "vms").iterdir()) == []


async def test_repeated_clone_request_copies_once(node: InProcessNode) -> None:
    await create_source(node)
    request_id = node.new_id()
    first = await node.call("VmService/CloneVm", clone(), request_id=request_id)
    await node.wait("web2", W.DEFINED)
    again = await node.call("VmService/CloneVm", clone(), request_id=request_id)
    assert first.vm.uuid == again.vm.uuid
    assert node.calls["copy_disk"] == 1
    error = await refusal(node.call("VmService/CloneVm", clone()))
    assert error.code is Code.ALREADY_EXISTS


async def test_apply_clones_only_a_missing_vm(node: InProcessNode) -> None:
    await create_source(node, vcpus=2, user_data=SECRET)
    dry = await node.apply("web2", clone_of="web1", vcpus=1, state=STARTED, dry_run=True)
    assert node.state.vm("web2") is None
    for _ in range(2):
        reply = await node.apply("web2", clone_of="web1", vcpus=1, state=STARTED)
        await node.wait("web2", W.RUNNING)
    assert (reply.changed, reply.actions) == (False, ())
    assert (dry.changed, dry.actions, dry.before) == (True, ("clone", "start"), "")
    shown = yaml.safe_load(dry.after)
    assert (shown["name"], shown["vcpus"], shown["image"]) == ("web2", 1, "tiny:1")
    assert dry.after == (await node.apply("web2", state=STARTED)).before
    assert "correct-horse" not in dry.after
    reply = await node.apply("web2", clone_of="gone", user_data=SECRET)
    assert not reply.changed, "clone_of is ignored for an existing VM"
    error = await refusal(node.apply("web3", clone_of="gone"))
    assert (error.code, error.field) == (Code.NOT_FOUND, "clone_of")


async def rename(node: InProcessNode, old: str, new: str, **overrides: object) -> r.VmReply:
    request = r.RenameVmRequest(name=old, new_name=new)
    reply: r.VmReply = await node.call("VmService/RenameVm", request, **overrides)
    return reply


async def domain_name(node: InProcessNode, name: str) -> str:
    observed = await node.backend.observe(node.vm(name).uuid)
    assert observed is not None
    return observed.name


async def test_stopped_vm_is_renamed_with_its_domain(node: InProcessNode) -> None:
    await create_source(node)
    before = node.vm("web1")
    reply = await rename(node, "web1", "shop")
    assert reply.vm is not None and reply.vm.spec.name == "shop"
    assert node.state.vm("web1") is None
    now = node.vm("shop")
    assert (now.uuid, now.spec.hostname) == (before.uuid, "web1")
    assert now.spec == replace(before.spec, name="shop")
    await node.wait_called("rename")
    while await domain_name(node, "shop") != "shop":
        await node.wait_called("observe", node.calls["observe"] + 1)
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)


async def test_running_guest_keeps_its_domain_name_until_it_stops(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    await rename(node, "web1", "shop")
    await node.apply("shop", memory_mib=2048)
    assert (await node.wait("shop", W.RUNNING)).vm is not None
    assert node.calls["rename"] == 0
    assert await domain_name(node, "shop") == "web1"
    await node.call("VmService/RestartVm", r.RestartVmRequest(name="shop"))
    await node.wait("shop", W.RUNNING)
    assert await domain_name(node, "shop") == "shop"
    assert node.vm("shop").report.boot_revision == node.vm("shop").config_revision
    assert node.calls["rename"] == 1


async def test_old_name_of_a_running_vm_is_free_at_once(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    await rename(node, "web1", "old")
    await node.apply(image="tiny", state=STARTED)
    await node.wait("web1", W.RUNNING)
    assert await domain_name(node, "web1") == f"web1.{node.vm('web1').uuid[:8]}"
    for name in ("old", "web1"):
        await node.call("VmService/RestartVm", r.RestartVmRequest(name=name))
        await node.wait(name, W.RUNNING)
        assert await domain_name(node, name) == name


async def test_two_running_vms_swap_their_names(node: InProcessNode) -> None:
    for name in ("blue", "green"):
        await node.apply(name, image="tiny", state=STARTED)
        await node.wait(name, W.RUNNING)
    for old, new in (("blue", "spare"), ("green", "blue"), ("spare", "green")):
        await rename(node, old, new)
    for name in ("blue", "green", "blue"):
        await node.call("VmService/RestartVm", r.RestartVmRequest(name=name))
        await node.wait(name, W.RUNNING)
    assert [await domain_name(node, name) for name in ("blue", "green")] == ["blue", "green"]


async def test_rename_survives_a_crash_and_a_snapshot(node: InProcessNode) -> None:
    await create_source(node)
    unavailable = BlixardError(Code.UNAVAILABLE, "away")
    node.fail = lambda operation, _: unavailable if operation == "rename" else None
    await rename(node, "web1", "shop")
    await node.wait_called("rename")
    await node.node.consensus.snapshot()
    await node.stop()
    node.fail = lambda operation, uuid: None
    await node.start()
    await node.apply("shop", state=STARTED)
    await node.wait("shop", W.RUNNING)
    assert await domain_name(node, "shop") == "shop"
    assert node.state.vm("web1") is None


@pytest.mark.parametrize(
    ("old", "new", "code", "field"),
    [
        ("none", "x", Code.NOT_FOUND, "name"),
        ("web1", "web2", Code.ALREADY_EXISTS, "new_name"),
        ("web1", "a" * 10_000, Code.INVALID_ARGUMENT, "new_name"),
        ("a" * 10_000, "x", Code.INVALID_ARGUMENT, "name"),
        ("web1", "", Code.INVALID_ARGUMENT, "new_name"),
        ("web1", "../x", Code.INVALID_ARGUMENT, "new_name"),
    ],
)
async def test_invalid_rename_is_refused_and_changes_nothing(
    node: InProcessNode, old: str, new: str, code: Code, field: str
) -> None:
    await create_source(node)
    await node.apply("web2", image="tiny")
    await node.wait("web2", W.DEFINED)
    before = node.digest()
    error = await refusal(rename(node, old, new))
    assert (error.code, error.field) == (code, field)
    assert len(error.message) < 400
    assert node.digest() == before


async def test_repeated_rename_request_does_not_rename_again(node: InProcessNode) -> None:
    await create_source(node)
    await node.apply("web2", image="tiny")
    first, second = node.vm("web1").uuid, node.vm("web2").uuid
    request_id = node.new_id()
    await rename(node, "web1", "x", request_id=request_id)
    await rename(node, "web2", "web1")
    await rename(node, "x", "web2")
    assert (node.vm("web2").uuid, node.vm("web1").uuid) == (first, second)
    again = await rename(node, "web1", "x", request_id=request_id)
    assert again.vm is not None and again.vm.uuid == first
    assert node.vm("web1").uuid == second, "the repeat renamed nothing"
    assert (await rename(node, "web1", "web1")).vm is not None


async def test_apply_renames_once_together_with_other_changes(node: InProcessNode) -> None:
    await create_source(node)
    dry = await node.apply(new_name="shop", vcpus=3, state=STARTED, dry_run=True)
    assert node.state.vm("shop") is None
    done = await node.apply(new_name="shop", vcpus=3, state=STARTED)
    assert done.actions == dry.actions == ("rename", "update vcpus", "start")
    assert (done.before, done.after) == (dry.before, dry.after)
    assert yaml.safe_load(done.after)["name"] == "shop"
    assert done.vm is not None and done.vm.spec.name == "shop" and done.vm.spec.vcpus == 3
    await node.wait("shop", W.RUNNING)
    again = await node.apply(new_name="shop", vcpus=3, state=STARTED)
    assert not again.changed
    assert again.vm is not None and again.vm.spec.name == "shop"
    await node.apply(image="tiny")
    error = await refusal(node.apply(new_name="shop"))
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "new_name")
    error = await refusal(node.apply("a", new_name="b"))
    assert (error.code, error.field) == (Code.NOT_FOUND, "spec.name")


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"new_name": "x", "state": ABSENT}, "new_name"),
        ({"clone_of": "x", "state": ABSENT}, "clone_of"),
        ({"clone_of": "x", "new_name": "y"}, "new_name"),
        ({"clone_of": "a" * 10_000}, "clone_of"),
        ({"new_name": "A"}, "new_name"),
    ],
)
async def test_apply_validates_clone_of_and_new_name(
    node: InProcessNode, fields: dict[str, object], field: str
) -> None:
    error = await refusal(node.apply(**fields))
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, field)


async def test_clone_and_rename_are_audited(node: InProcessNode) -> None:
    await create_source(node)
    await cloned(node)
    await rename(node, "web2", "shop")
    request = r.ListAuditEventsRequest()
    events = [item.event async for item in node.stream("AuditService/ListAuditEvents", request)]
    summaries = [(event.method, event.resource, event.fields) for event in events]
    assert ("VmService/CloneVm", "vm/web2", ("created",)) in summaries
    assert ("clone_made", "vm/web2", ()) in summaries
    assert ("VmService/RenameVm", "vm/web2", ("name=shop",)) in summaries
