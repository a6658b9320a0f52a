"""Running VMs restart after a host boot, even if the daemon crashes during the autostart."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Autostart, DesiredState, VmState
from blixard.reconcile.host.autostart import BootRecord
from blixard.reconcile.host.autostart_loop import AutostartLoop
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import advance_migration, begin_migration

STARTED = DesiredState.STARTED


class HostRebooter:
    """Simulates a host reboot: the guests are powered off and the boot ID changes."""

    def __init__(self, node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.node = node
        self._number = 0
        monkeypatch.setattr("blixard.daemon.host.facts.boot_id", lambda: f"boot-{self._number}")

    async def __call__(self) -> None:
        await self.node.stop()
        await self.power_off_guests()
        self._number += 1

    async def power_off_guests(self) -> None:
        """Power off all guests while no daemon is running to report the change."""
        await self.node.backend.open()
        for starts in await self.node.backend.observe_all():
            await self.node.backend.force_off_externally(starts.uuid)
        await self.node.backend.close()


@pytest.fixture
async def boot(empty: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> HostRebooter:
    await empty.stop()
    boots = HostRebooter(empty, monkeypatch)
    await empty.start()
    await empty.upload(b"boot" * 1024)
    return boots


async def wait_for_states(node: InProcessNode, **states: VmState) -> None:
    def reached() -> bool:
        return all(node.vm(name).settled and node.vm(name).state is states[name] for name in states)

    await node.until(reached)


async def test_vms_start_after_a_boot_according_to_their_autostart_setting(
    boot: HostRebooter,
) -> None:
    node = boot.node
    for name in ("on", "off", "never", "always"):
        await node.apply(name, image="tiny", state=STARTED if name in {"on", "never"} else None)
    await node.apply("never", autostart=Autostart.NEVER)
    await node.apply("always", autostart=Autostart.ALWAYS)
    expected = {"on": VmState.RUNNING, "off": VmState.STOPPED}
    await wait_for_states(node, **expected, never=VmState.RUNNING, always=VmState.STOPPED)
    starts = node.calls["start"]
    await node.stop()
    await node.start()
    await wait_for_states(node, **expected, never=VmState.RUNNING, always=VmState.STOPPED)
    assert node.calls["start"] == starts, "only the daemon restarted"
    await boot()
    await node.start()
    await wait_for_states(node, **expected, never=VmState.STOPPED, always=VmState.RUNNING)


async def test_no_vm_starts_on_a_cordoned_node(boot: HostRebooter) -> None:
    node = boot.node
    await node.apply("on", image="tiny", state=STARTED)
    await wait_for_states(node, on=VmState.RUNNING)
    await node.propose(c.CordonNode(node="n1"))
    for _ in range(2):  # the VM remains due across the second boot
        await boot()
        await node.start()
        await wait_for_states(node, on=VmState.STOPPED)
    before = node.calls["start"]
    full = replace(node.state.placement_rules, memory_per_mille=1, enforced=True)
    await node.propose(c.SetPlacementRules(rules=full))  # autostart ignores capacity limits
    await node.propose(c.UncordonNode(node="n1"))
    await wait_for_states(node, on=VmState.RUNNING)
    assert node.calls["start"] == before + 1


async def test_vm_migrated_before_its_autostart_starts_on_its_new_node(boot: HostRebooter) -> None:
    node, step = boot.node, OperationState
    await node.apply("on", image="tiny", state=STARTED)
    await wait_for_states(node, on=VmState.RUNNING)
    vm = node.vm("on")
    await node.join(5)
    await boot()
    await node.start(serve=False)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n5")), "n5")
    await begin_migration(node, "on", "0000000a")
    await advance_migration(node, "0000000a", "n5", step.PREPARING, step.TRANSFERRING)
    await advance_migration(node, "0000000a", "n1", step.TRANSFERRING, step.COMPLETING)
    await advance_migration(node, "0000000a", "n5", step.COMPLETING, step.COMPLETED)
    assert node.vm("on").node == "n5"
    await node.stop()
    due = BootRecord(id="boot-1", due={vm.uuid: vm.power_generation})
    (node.root / "boot.json").write_bytes(msgspec.json.encode(due))
    await node.start()
    await node.until(lambda: node.vm("on").power_generation > vm.power_generation)


async def test_guest_that_stopped_before_the_boot_stays_stopped(boot: HostRebooter) -> None:
    node = boot.node
    await node.apply("on", image="tiny", state=STARTED)
    await wait_for_states(node, on=VmState.RUNNING)
    await node.backend.force_off_externally(node.vm("on").uuid)
    await wait_for_states(node, on=VmState.STOPPED)
    await boot()
    before = node.calls["observe"]
    await node.start()
    await node.wait_called("observe", before + 1)
    await node.apply("other", image="tiny", state=STARTED)
    await wait_for_states(node, on=VmState.STOPPED, other=VmState.RUNNING)


class CrashInjector:
    """Blocks forever at crash point number `at`. `passed` counts the points reached."""

    def __init__(self) -> None:
        self.at = -1
        self.passed = 0
        self.reached = asyncio.Event()

    async def point(self) -> None:
        self.passed += 1
        if self.passed - 1 == self.at:
            self.reached.set()
            await asyncio.Event().wait()

    def around(self, call: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        @wraps(call)
        async def wrapper(*arguments: Any) -> Any:
            await self.point()
            result = await call(*arguments)
            await self.point()
            return result

        return wrapper


async def test_a_crash_at_any_step_neither_loses_nor_repeats_a_start(
    boot: HostRebooter, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, crash = boot.node, CrashInjector()
    await node.apply("off", image="tiny")
    await node.apply("first", image="tiny", state=STARTED)
    await node.apply("second", image="tiny", state=STARTED, autostart_order=1)
    goal = {"off": VmState.STOPPED, "first": VmState.RUNNING, "second": VmState.RUNNING}
    await wait_for_states(node, **goal)
    for step in ("_save_record", "_propose_start_is_refused"):
        monkeypatch.setattr(AutostartLoop, step, crash.around(getattr(AutostartLoop, step)))

    async def wait_for_restart(starts: int) -> None:
        await node.wait_called("start", starts + 2)
        await wait_for_states(node, **goal)

    async def crashed() -> None:
        await crash.reached.wait()

    while crash.at < crash.passed:  # the last round passes all points
        crash.at, crash.passed = crash.at + 1, 0
        crash.reached.clear()
        await boot()
        starts = node.calls["start"]
        await node.start()
        done = spawn(wait_for_restart(starts), name="done", on_failure=node.defects.append)
        ended = spawn(crashed(), name="ended", on_failure=node.defects.append)
        await asyncio.wait({done, ended}, return_when=asyncio.FIRST_COMPLETED)
        if ended.done():
            done.cancel()
            await node.stop()
            await node.start()
            await wait_for_restart(starts)
        ended.cancel()
        assert node.calls["start"] == starts + 2, f"after a crash at point {crash.at}"
    assert crash.at >= 8


async def test_waiting_vm_reports_the_wait_and_can_be_stopped(boot: HostRebooter) -> None:
    node = boot.node
    await node.apply("db", image="tiny", state=STARTED, autostart_delay_seconds=3600)
    for name in ("app", "other"):
        await node.apply(name, image="tiny", state=STARTED, autostart_order=1)
    await wait_for_states(node, db=VmState.RUNNING, app=VmState.RUNNING, other=VmState.RUNNING)
    await boot()
    for _ in range(2):  # after the boot, and after a restart of only the daemon
        await node.start()
        await wait_for_states(node, db=VmState.RUNNING)
        await node.until(lambda: "for VM db on" in node.vm("app").report.message)
        assert node.vm("app").state is VmState.STARTING
        await node.stop()
    await node.start()
    await node.apply("app", state=DesiredState.STOPPED, force=True)
    await wait_for_states(node, app=VmState.STOPPED)
    await node.apply("db", autostart_delay_seconds=0, update_mask=("autostart_delay_seconds",))
    await wait_for_states(node, db=VmState.RUNNING, app=VmState.STOPPED, other=VmState.RUNNING)


async def test_a_change_while_the_loop_decides_is_not_missed(
    boot: HostRebooter, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, real = boot.node, AutostartLoop._advance
    await node.apply("db", image="tiny", state=STARTED, autostart_delay_seconds=3600)
    await node.apply("app", image="tiny", state=STARTED, autostart_order=1)
    await wait_for_states(node, db=VmState.RUNNING, app=VmState.RUNNING)
    await boot()

    async def advance(loop: AutostartLoop, due: BootRecord) -> tuple[BootRecord, float | None]:
        remaining, wait = await real(loop, due)
        if wait is not None and wait > 3000:  # app waits an hour for db
            await node.until(lambda: "for VM db on" in node.vm("app").report.message)
            await node.apply("db", update_mask=("autostart_delay_seconds",))
            await wait_for_states(node, db=VmState.RUNNING)
        return remaining, wait

    monkeypatch.setattr(AutostartLoop, "_advance", advance)
    before = node.calls["start"]
    await node.start()
    await node.wait_called("start", before + 2)


async def test_autostart_order_holds_if_a_proposal_times_out(
    boot: HostRebooter, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, propose = boot.node, AutostartLoop._propose_start_is_refused
    await node.apply("db", image="tiny", state=STARTED, autostart_delay_seconds=3600)
    await node.apply("app", image="tiny", state=STARTED, autostart_order=1)
    await wait_for_states(node, db=VmState.RUNNING, app=VmState.RUNNING)

    async def lose_the_reply(loop: AutostartLoop, vm: VmRecord) -> bool:
        is_refused = await propose(loop, vm)
        if vm.name == "app":
            raise BlixardError(Code.UNAVAILABLE, "the proposal timed out")
        return is_refused

    monkeypatch.setattr(AutostartLoop, "_propose_start_is_refused", lose_the_reply)
    await boot()
    starts = node.calls["start"]
    await node.start()
    await node.wait_called("start", starts + 1)
    await wait_for_states(node, db=VmState.RUNNING)
    await node.until(lambda: node.vm("app").settled or bool(node.vm("app").report.message))
    assert "waiting in the autostart order" in node.vm("app").report.message
