"""The lifecycle of VMs on an in-process node."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable

import pytest
import yaml

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import Outcome
from blixard.model.syntax import request_id as ids
from blixard.model.vm import DesiredState, NicSpec, Power, VmSpec, VmState, WaitCondition
from blixard.security.secretbox import open_box
from blixard.services.base.context import CallContext, Decision
from blixard.state.cluster import ClusterState
from tests.services.conftest import CONTENT
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT
SECRET = "#cloud-config\npassword: correct-horse\n"


def create(
    name: str = "web1", *, power: Power | None = None, **fields: object
) -> r.CreateVmRequest:
    spec = VmSpec(name=name, image="tiny", **fields)  # type: ignore[arg-type]
    return r.CreateVmRequest(spec=spec, power=power)


async def running(node: InProcessNode, name: str = "web1", **fields: object) -> None:
    await node.call("VmService/CreateVm", create(name, power=Power.RUNNING, **fields))
    await node.wait(name, W.RUNNING)


def fingerprint(node: InProcessNode) -> str:
    """Return the node's keyed fingerprint of SECRET. A plain hash would allow guessing."""
    shown = open_box(node.root / "pki", required_key_ids=frozenset()).fingerprint(SECRET)
    assert shown != hashlib.sha256(SECRET.encode()).hexdigest()
    return shown


async def refusal(call: object) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call  # type: ignore[misc]
    return caught.value


async def test_vm_is_created_stopped_started_and_deleted(node: InProcessNode) -> None:
    created = await node.call("VmService/CreateVm", create(power=Power.RUNNING, user_data=SECRET))
    assert created.vm.status.state is VmState.CREATING
    reply = await node.wait("web1", W.RUNNING, W.ADDRESS)
    assert reply.vm is not None and reply.vm.status.addresses
    assert reply.vm.spec.user_data == ""
    assert reply.vm.user_data_sha256 == fingerprint(node)
    listed = (await node.call("VmService/ListVms", r.ListVmsRequest())).vms
    assert [vm.spec.name for vm in listed] == ["web1"]
    stopped = await node.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    assert stopped.vm.status.state is VmState.STOPPING
    await node.wait("web1", W.STOPPED)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    await node.wait("web1", W.RUNNING)
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1", force=True))
    assert (await node.wait("web1", W.ABSENT)).vm is None
    assert list((node.root / "vms").iterdir()) == []


async def test_defaults_are_filled_in(node: InProcessNode) -> None:
    vm = (await node.call("VmService/CreateVm", create())).vm
    assert (vm.spec.vcpus, vm.spec.memory_mib, vm.spec.disk_mib) == (1, 1024, 1)
    assert (vm.spec.image, vm.spec.hostname, vm.power) == ("tiny:1", "web1", Power.STOPPED)
    assert len(vm.spec.nics) == 1 and vm.spec.nics[0].mac.startswith("52:54:00:")


async def test_generated_mac_avoids_used_ones_and_is_stable_across_recreation(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny")
    (generated,) = node.vm("web1").spec.nics
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    await node.apply("web2", image="tiny", nics=(generated,))
    await node.apply(image="tiny", nics=(NicSpec(), NicSpec()))
    first, second = node.vm("web1").spec.nics
    assert len({generated, first, second}) == 3
    await node.apply("web2", state=ABSENT)
    await node.apply(state=ABSENT)
    await asyncio.gather(node.wait("web1", W.ABSENT), node.wait("web2", W.ABSENT))
    await node.apply(image="tiny", nics=(NicSpec(), generated))
    assert node.vm("web1").spec.nics == (first, generated)
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    await node.apply(image="tiny")
    assert node.vm("web1").spec.nics == (generated,)


async def test_lists_are_filtered(node: InProcessNode) -> None:
    for name, labels in (("a", {"role": "web"}), ("b", {"role": "db"}), ("c", {})):
        await node.apply(name, image="tiny", labels=labels)

    async def listed(**filters: object) -> list[str]:
        request = r.ListVmsRequest(**filters)  # type: ignore[arg-type]
        return [vm.spec.name for vm in (await node.call("VmService/ListVms", request)).vms]

    assert await listed() == ["a", "b", "c"]
    assert await listed(labels={"role": "db"}) == ["b"]
    assert await listed(node="n2") == []


@pytest.mark.parametrize(
    ("request_", "code", "field"),
    [
        (create(memory_mib=8193), Code.RESOURCE_EXHAUSTED, "spec.memory_mib"),
        (r.CreateVmRequest(spec=VmSpec(name="x", image="no")), Code.NOT_FOUND, "spec.image"),
        (r.CreateVmRequest(spec=VmSpec(name="x", image="tiny:2")), Code.NOT_FOUND, "spec.image"),
        (r.CreateVmRequest(spec=VmSpec(name="x")), Code.INVALID_ARGUMENT, "spec.image"),
        (create("taken"), Code.ALREADY_EXISTS, "spec.name"),
        (create("Bad"), Code.INVALID_ARGUMENT, "spec.name"),
    ],
)
async def test_invalid_creation_is_refused(
    node: InProcessNode, request_: r.CreateVmRequest, code: Code, field: str
) -> None:
    await node.call("VmService/CreateVm", create("taken"))
    error = await refusal(node.call("VmService/CreateVm", request_))
    assert (error.code, error.field) == (code, field)


async def test_disk_smaller_than_the_image_is_refused(node: InProcessNode) -> None:
    await node.upload(b"x" * (3 * 2**20), name="big")
    error = await refusal(node.apply(image="big", disk_mib=2))
    assert (error.field, "at least 3 MiB" in error.message) == ("spec.disk_mib", True)


async def test_one_of_many_concurrent_creations_of_a_name_succeeds(node: InProcessNode) -> None:
    calls = [node.call("VmService/CreateVm", create(vcpus=at + 1)) for at in range(50)]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    won = [outcome for outcome in outcomes if not isinstance(outcome, BaseException)]
    lost = [outcome for outcome in outcomes if isinstance(outcome, BlixardError)]
    assert (len(won), len(lost)) == (1, 49)
    assert {error.code for error in lost} == {Code.ALREADY_EXISTS}
    assert node.vm("web1").spec.vcpus == won[0].vm.spec.vcpus
    assert len(node.state.vms) == 1


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("image", "other"),
        ("hostname", "elsewhere"),
        ("network_config", "version: 2\n"),
    ],
)
async def test_changing_an_immutable_field_is_refused_with_its_name(
    node: InProcessNode, field: str, value: object
) -> None:
    await node.apply(image="tiny", user_data=SECRET)
    before = node.digest()
    for dry_run in (True, False):
        error = await refusal(node.apply(dry_run=dry_run, **{field: value}))
        assert (error.code, error.field) == (Code.FAILED_PRECONDITION, f"spec.{field}")
        assert "horse" not in str(error)
    assert node.digest() == before


@pytest.mark.parametrize(
    "same",
    [
        {"image": "tiny"},
        {"image": "tiny:1"},
        {"image": "sha256:" + hashlib.sha256(CONTENT).hexdigest()},
        {"nics": (NicSpec(),)},
        {"disk_mib": 1},
        {"hostname": "web1"},
        {"hostname": "", "update_mask": ("hostname", "disk_mib")},
        {"user_data": SECRET},
        {"vcpus": 1, "memory_mib": 1024},
    ],
)
async def test_equivalent_values_change_nothing(
    node: InProcessNode, same: dict[str, object]
) -> None:
    await node.apply(image="tiny", user_data=SECRET)
    await node.wait("web1", W.DEFINED)
    before = node.digest()
    reply = await node.apply(**same)
    assert (reply.changed, reply.actions, reply.before) == (False, (), reply.after)
    assert node.digest() == before


async def test_newer_image_version_does_not_change_existing_vms(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.upload(b"newer" * 100, version="2")
    assert not (await node.apply(image="tiny")).changed
    assert (await refusal(node.apply(image="tiny:2"))).field == "spec.image"


async def test_omitted_fields_are_cleared_only_if_they_are_in_the_mask(node: InProcessNode) -> None:
    await node.apply(image="tiny", description="old", labels={"a": "b"})
    assert not (await node.apply()).changed
    reply = await node.apply(update_mask=("description", "labels"))
    assert reply.actions == ("update description", "update labels")
    assert (node.vm("web1").spec.description, node.vm("web1").spec.labels) == ("", {})


async def test_update_reports_whether_it_needs_a_reboot(node: InProcessNode) -> None:
    await running(node)
    live = await node.apply(description="x")
    assert (live.changed, live.reboot_required) == (True, False)
    dry = await node.apply(vcpus=2, dry_run=True)
    later = await node.apply(vcpus=2)
    assert dry.reboot_required and later.reboot_required
    await node.until(lambda: node.vm("web1").report.boot_revision == 1)
    assert node.vm("web1").reboot_required
    await node.apply(state=STOPPED, force=True)
    await node.wait("web1", W.STOPPED)
    await node.apply(state=STARTED)
    vm = (await node.wait("web1", W.RUNNING)).vm
    assert vm is not None and not vm.status.reboot_required


async def test_secrets_are_shown_only_as_fingerprints(node: InProcessNode) -> None:
    reply = await node.apply(image="tiny", user_data=SECRET, dry_run=True)
    assert "horse" not in repr(reply)
    shown = yaml.safe_load(reply.after)["user_data"]
    assert shown == "hmac-sha256:" + fingerprint(node)


async def test_running_vm_is_deleted_only_by_force(node: InProcessNode) -> None:
    await running(node)
    error = await refusal(node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1")))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "force")
    assert not node.vm("web1").deleting
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1", force=True))
    await node.wait("web1", W.ABSENT)


async def test_absent_stops_gracefully_unless_forced(node: InProcessNode) -> None:
    node.deaf = True
    await running(node)
    assert (await node.apply(state=ABSENT)).changed
    await node.until(lambda: node.vm("web1").deleting)
    again = await node.apply(state=ABSENT)
    assert (again.changed, again.before, again.after) == (False, "", "")
    assert (await node.apply(state=ABSENT, force=True)).changed
    await node.wait("web1", W.ABSENT)


async def test_vm_being_deleted_can_be_neither_changed_nor_created(node: InProcessNode) -> None:
    node.fail = lambda op, _: BlixardError(Code.UNAVAILABLE, "away") if op == "undefine" else None
    await node.apply(image="tiny")
    await node.apply(state=ABSENT)
    assert (await refusal(node.apply(vcpus=2))).code is Code.FAILED_PRECONDITION
    error = await refusal(node.call("VmService/CreateVm", create()))
    assert (error.code, "being deleted" in error.message) == (Code.ALREADY_EXISTS, True)


async def test_guest_that_ignores_the_power_button_is_forced_off(node: InProcessNode) -> None:
    node.deaf = True
    await running(node)
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1", timeout_seconds=1))
    await node.wait_called("shutdown")
    assert node.calls["destroy"] == 0
    await node.wait("web1", W.STOPPED)
    assert node.calls["destroy"] == 1


async def test_force_overtakes_a_graceful_stop(node: InProcessNode) -> None:
    node.deaf = True
    await running(node)
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    await node.wait_called("shutdown")
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1", force=True))
    await node.wait("web1", W.STOPPED)


async def test_start_during_a_stop_boots_the_guest_again(node: InProcessNode) -> None:
    node.deaf = True
    await running(node)
    uuid = node.vm("web1").uuid
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    await node.wait_called("shutdown")
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    assert (await refusal(node.wait("web1", W.RUNNING, seconds=0.1))).code is Code.DEADLINE_EXCEEDED
    await node.backend.force_off_externally(uuid)  # the guest shuts down late
    await node.wait("web1", W.RUNNING)
    assert node.calls["start"] == 2


async def test_start_that_fails_says_why_and_a_later_one_clears_it(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", W.DEFINED)
    node.fail = lambda op, _: BlixardError(Code.INTERNAL, "no boot") if op == "start" else None
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    error = await refusal(node.wait("web1", W.RUNNING, seconds=60))
    assert (error.code, "no boot" in error.message) == (Code.FAILED_PRECONDITION, True)
    vm = (await node.call("VmService/GetVmStatus", r.GetVmStatusRequest(name="web1"))).vm
    assert (vm.status.state, vm.status.message) == (VmState.FAILED, "no boot")
    assert node.calls["start"] == 1
    node.fail = lambda op, _: None
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    vm = (await node.wait("web1", W.RUNNING)).vm
    assert vm is not None and vm.status.message == ""


async def test_transient_failure_is_retried(node: InProcessNode) -> None:
    failures_left = 3

    def fail_start(operation: str, _: str) -> BlixardError | None:
        nonlocal failures_left
        if operation != "start" or not failures_left:
            return None
        failures_left -= 1
        return BlixardError(Code.UNAVAILABLE, "libvirtd is away")

    node.fail = fail_start
    await running(node)
    assert (failures_left, node.calls["start"]) == (0, 4)


async def test_many_vms_are_created_and_deleted_concurrently(node: InProcessNode) -> None:
    names = [f"vm-{at}" for at in range(30)]
    await asyncio.gather(*(running(node, name, memory_mib=64) for name in names))
    assert len({nic.mac for vm in node.state.vms.values() for nic in vm.spec.nics}) == 30
    await asyncio.gather(*(node.apply(name, state=ABSENT, force=True) for name in names))
    await asyncio.gather(*(node.wait(name, W.ABSENT) for name in names))


async def test_delete_reply_names_the_vm_even_if_it_is_already_removed(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The VM's node may be faster than a busy leader, and a call may be repeated late."""
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    uuid = node.vm("web1").uuid
    commit = CallContext.commit

    async def slow(self: CallContext, decide: Callable[[ClusterState], Decision]) -> Outcome | None:
        outcome = await commit(self, decide)
        await node.until(lambda: uuid not in node.state.vms)
        return outcome

    monkeypatch.setattr(CallContext, "commit", slow)
    request_id = ids.new(node.pipeline.node_ctx.now_ms(), bytes(ids.RANDOM_BYTES))
    for _ in range(2):
        request = r.DeleteVmRequest(name="web1")
        reply = await node.call("VmService/DeleteVm", request, request_id=request_id)
        assert (reply.vm.uuid, reply.vm.spec.name) == (uuid, "web1")


async def test_call_that_is_repeated_after_the_deletion_still_names_its_vm(
    node: InProcessNode,
) -> None:
    calls = {
        "CreateVm": create(),
        "StartVm": r.StartVmRequest(name="web1"),
        "UpdateVm": r.UpdateVmRequest(spec=VmSpec(name="web1", description="shop")),
    }
    now = node.pipeline.node_ctx.now_ms()
    request_ids = {
        name: ids.new(now, bytes([n]) * ids.RANDOM_BYTES) for n, name in enumerate(calls)
    }
    for name, request in calls.items():
        first = await node.call(f"VmService/{name}", request, request_id=request_ids[name])
    await node.call("VmService/DeleteVm", r.DeleteVmRequest(name="web1", force=True))
    await node.wait("web1", W.ABSENT)
    await node.call("VmService/CreateVm", create())  # a new VM with the same name
    for name, request in calls.items():
        vm = (await node.call(f"VmService/{name}", request, request_id=request_ids[name])).vm
        assert (vm.uuid, vm.spec.name) == (first.vm.uuid, "web1")
        assert vm.status.state is VmState.DELETING and "has since been deleted" in vm.status.message
