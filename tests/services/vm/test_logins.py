"""Changed SSH keys and passwords reach a booted guest, or stay pending."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.cloud_init.first_boot import user_data
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pending_change import ChangeState, PendingChange
from blixard.model.replicated.logins import LoginProgress, ReportLogins
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from blixard.reconcile.vm import logins
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.authz.actions import command_actions
from blixard.services.vm.logins import with_comparison
from tests.services.vm.test_machine import get_vm, refusal, start_vm, until
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.ssh.public_keys import public_key

OLD, NEW, THIRD, OWN = map(public_key, (1, 2, 3, 4))
HASH = "$6$salt$" + "a" * 86


def text(*keys: str, password: str = "", own: str = "", user: str = "") -> str:
    return user_data(own, keys, password, (), user)


@pytest.fixture
async def booted(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> InProcessNode:
    """The node with web1, which has booted with the key OLD. Its user has added the key OWN."""
    monkeypatch.setattr(logins, "BOOT_SECONDS", 0.0)
    await start_vm(node, user_data=text(OLD))
    await node.backend.change_ssh_keys(node.vm("web1").uuid, "debian", add=(OLD, OWN))
    return node


async def keys(node: InProcessNode, user: str = "debian") -> set[str]:
    return set(await node.backend.read_ssh_keys(node.vm("web1").uuid, user))


async def shadow(node: InProcessNode) -> bytes:
    parts = node.backend.read_from_guest(node.vm("web1").uuid, "/etc/shadow")
    return b"".join([part async for part in parts if isinstance(part, bytes)])


async def change(node: InProcessNode, data: str, **more: Any) -> tuple[PendingChange, ...]:
    """Change the user-data, and return what is pending once the node has done what it can."""
    await node.apply(user_data=data, update_mask=("user_data",), **more)
    await node.wait("web1", WaitCondition.UPDATED)
    return (await get_vm(node)).status.pending_changes


async def set_agent(node: InProcessNode, *, connected: bool) -> None:
    node.backend.faults.lacks_agent = lambda uuid: not connected
    await node.apply(state=DesiredState.RESTARTED)
    await node.wait("web1", WaitCondition.RUNNING)


async def test_only_supplied_keys_are_replaced(booted: InProcessNode) -> None:
    assert not (await booted.apply(user_data=text(NEW), dry_run=True)).warnings
    assert await change(booted, text(NEW)) == ()
    assert await keys(booted) == {NEW, OWN}
    assert not booted.calls["set_password"]

    await booted.backend.change_ssh_keys(booted.vm("web1").uuid, "debian", add=(OLD,))
    await change(booted, text(THIRD))
    assert await keys(booted) == {THIRD, OLD, OWN}, "the guest's user has added OLD this time"


async def test_an_unchanged_request_leaves_the_guest_alone(booted: InProcessNode) -> None:
    booted.calls.clear()
    assert not (await booted.apply(user_data=text(OLD))).changed
    reply = await booted.apply(user_data=text(OLD, own="#cloud-config\ntimezone: UTC\n"))
    assert "has already booted" in reply.warnings[0]
    await booted.wait("web1", WaitCondition.APPLIED)
    assert not booted.calls["read_ssh_keys"] and not booted.calls["change_ssh_keys"]


async def test_the_password_is_set_and_withdrawn(booted: InProcessNode) -> None:
    await change(booted, text(OLD, password=HASH))
    assert await shadow(booted) == f"debian:{HASH}\n".encode()
    await change(booted, text(OLD))
    assert await shadow(booted) == b"debian:*\n"


async def test_the_guests_users_stay_those_of_its_first_boot(node: InProcessNode) -> None:
    own = "#cloud-config\ndisable_root: false\nusers: [default, {name: ben, ssh_authorized_keys: "
    await start_vm(node, user_data=text(OLD, user="anna", own=f"{own}['{OLD}']}}]\n"))
    await change(node, text(NEW, own=f"{own}['{THIRD}']}}]\n"))
    await change(node, text(OWN, own=f"{own}['{THIRD}']}}]\n"))
    found = [await keys(node, user) for user in ("anna", "root", "ben", "debian")]
    assert found == [{OWN}, {OWN}, {THIRD}, set()]


async def test_without_an_agent_the_change_waits(booted: InProcessNode) -> None:
    await set_agent(booted, connected=False)
    (pending,) = await change(booted, text(NEW, password=HASH))
    assert (pending.state, pending.is_failure) == (ChangeState.WAITING, True)
    assert pending.fields == ("user_data", "ssh_keys", "password")
    assert "qemu-guest-agent" in pending.message and "first_boot_only" in pending.message
    assert await change(booted, text(NEW, password=HASH)) == (pending,)

    assert await change(booted, text(OLD)) == (), "the change was taken back"
    await change(booted, text(NEW))
    await set_agent(booted, connected=True)
    await booted.wait("web1", WaitCondition.APPLIED)
    assert await keys(booted) == {NEW, OWN}


async def test_a_stopped_guest_gets_the_keys_at_its_start(booted: InProcessNode) -> None:
    await booted.apply(state=DesiredState.STOPPED)
    await booted.wait("web1", WaitCondition.STOPPED)
    (pending,) = await change(booted, text(NEW))
    assert pending.is_failure and "the VM is stopped" in pending.message
    assert await change(booted, text(NEW), state=DesiredState.STARTED) == ()
    assert await keys(booted) == {NEW, OWN}


async def test_a_vm_that_has_never_booted_needs_no_agent(node: InProcessNode) -> None:
    await node.apply(image="tiny", user_data=text(OLD))
    assert await change(node, text(NEW)) == ()


async def test_a_rebuild_ends_the_pending_change(booted: InProcessNode) -> None:
    await booted.apply(state=DesiredState.STOPPED)
    await booted.wait("web1", WaitCondition.STOPPED)
    assert await change(booted, text(NEW))
    await booted.upload(b"2" * 1024, version="2")
    await booted.call("VmService/RebuildVm", r.RebuildVmRequest(name="web1", image="tiny:2"))
    await booted.wait("web1", WaitCondition.STOPPED)
    assert await change(booted, text(THIRD)) == ()


async def test_first_boot_only_leaves_the_guest_as_it_is(booted: InProcessNode) -> None:
    await set_agent(booted, connected=False)
    assert await change(booted, text(NEW))
    assert await change(booted, text(NEW), first_boot_only=True) == ()
    assert not (await booted.apply(user_data=text(NEW), first_boot_only=True)).changed
    await set_agent(booted, connected=True)
    assert await keys(booted) == {OLD, OWN}
    assert await change(booted, text(NEW)) == ()
    assert await keys(booted) == {NEW, OWN}


async def test_a_half_applied_change_locks_nobody_out_and_is_undone(booted: InProcessNode) -> None:
    refused = BlixardError(Code.FAILED_PRECONDITION, "the disk is full")
    booted.calls.clear()
    booted.fail = lambda call, _: (
        refused if call == "change_ssh_keys" and booted.calls[call] > 1 else None
    )
    (pending,) = await change(booted, text(NEW))
    assert "the disk is full" in pending.message
    assert await keys(booted) == {OLD, NEW, OWN}
    booted.fail = lambda call, _: None
    assert await change(booted, text(OLD)) == ()
    assert await keys(booted) == {OLD, OWN}


async def test_the_change_waits_for_cloud_init(booted: InProcessNode) -> None:
    async def write_status(finished: str) -> None:
        async def body() -> Any:
            yield f'{{"v1": {{"modules-config": {{"finished": {finished}}}}}}}'.encode()

        await booted.backend.write_to_guest(uuid, "/run/cloud-init/status.json", 0o644, body())

    uuid = booted.vm("web1").uuid
    await write_status("null")
    booted.calls.clear()
    await booted.apply(user_data=text(NEW))
    await booted.wait_called("read_from_guest", 2)
    assert await keys(booted) == {OLD, OWN}
    await write_status("12.5")
    await booted.apply(description="wakes the loop")
    await booted.wait("web1", WaitCondition.APPLIED)
    assert await keys(booted) == {NEW, OWN}


async def test_a_revert_does_not_bring_a_withdrawn_key_back(booted: InProcessNode) -> None:
    await booted.call("VmService/CreateVmSnapshot", r.CreateVmSnapshotRequest("web1", "before"))
    await until(booted, lambda vm: vm.snapshots[0].state == "ready")
    await change(booted, text(NEW))
    # The files of a fake guest are not part of its snapshots.
    await booted.backend.change_ssh_keys(booted.vm("web1").uuid, "debian", add=[OLD], remove=[NEW])
    await booted.call("VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest("web1", "before"))
    await booted.wait("web1", WaitCondition.RUNNING, WaitCondition.APPLIED)
    assert await keys(booted) == {NEW, OWN}


async def test_user_data_without_any_key_is_refused(booted: InProcessNode) -> None:
    error = await refusal(booted, user_data=text(password=HASH))
    assert "would lose all keys" in error.message
    assert await change(booted, text(password=HASH), first_boot_only=True) == ()


async def test_a_report_on_an_earlier_revision_is_refused(booted: InProcessNode) -> None:
    await set_agent(booted, connected=False)
    await change(booted, text(NEW))
    vm = booted.vm("web1")
    await change(booted, text(THIRD))
    outcome = await booted.propose(ReportLogins(vm.uuid, vm.revision, LoginProgress.APPLIED))
    assert outcome.code is Code.CONFLICT


async def test_changing_a_guest_needs_the_right_to_exec_and_a_finished_upgrade(
    booted: InProcessNode,
) -> None:
    async def desired(*, first_boot_only: bool) -> DesiredVm:
        request = DesiredVm(
            spec=VmSpec(name="web1", user_data=text(NEW)),
            given=frozenset({"user_data"}),
            state=DesiredState.PRESENT,
            user_data="another fingerprint",
            first_boot_only=first_boot_only,
        )
        return await with_comparison(booted.runtime.node_ctx, request)

    state = booted.state
    for first_boot_only in (False, True):
        body = plan_vm(state, await desired(first_boot_only=first_boot_only)).body
        assert body is not None
        required = [a.method for a in command_actions(state, body, "") if a.required]
        assert required == ([] if first_boot_only else ["VmService/ExecInVm"])
    with pytest.raises(BlixardError, match="after all nodes have been upgraded"):
        plan_vm(replace(state, level=state.level - 1), await desired(first_boot_only=False))
