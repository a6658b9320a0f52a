"""What was on is on again after a boot of the host, wherever the daemon ends meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model import command as c
from blixard.model.operation import OperationState
from blixard.model.vm import Autostart, DesiredState, VmState
from blixard.reconcile.host.autostart import BootRecord
from blixard.reconcile.host.autostart_loop import AutostartLoop
from blixard.reconcile.vm.worker import AUTOSTART_WAIT_MESSAGE
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.migration.operations import advance_migration, begin_migration

STARTED = DesiredState.STARTED


class Boots:
    """Boots the host of a node: its guests are off, and its files in memory are gone."""

    def __init__(self, node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> None:
        self.node = node
        self._number = 0
        monkeypatch.setattr("blixard.daemon.host.facts.boot_id", lambda: f"boot-{self._number}")

    async def __call__(self) -> None:
        await self.node.stop()
        await self.off()
        self._number += 1

    async def off(self) -> None:
        """Take the power away from all guests, which nobody reports."""
        await self.node.backend.open()
        for seen in await self.node.backend.observe_all():
            await self.node.backend.force_off_externally(seen.uuid)
        await self.node.backend.close()


@pytest.fixture
async def boot(empty: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> Boots:
    await empty.stop()
    boots = Boots(empty, monkeypatch)
    await empty.start()
    await empty.upload(b"boot" * 1024)
    return boots


async def comes_to(node: InProcessNode, **states: VmState) -> None:
    def there() -> bool:
        return all(node.vm(name).settled and node.vm(name).state is states[name] for name in states)

    await node.until(there)


async def test_what_was_on_is_on_again(boot: Boots) -> None:
    node = boot.node
    for name in ("on", "off", "never", "always"):
        await node.apply(name, image="tiny", state=STARTED if name in {"on", "never"} else None)
    await node.apply("never", autostart=Autostart.NEVER)
    await node.apply("always", autostart=Autostart.ALWAYS)
    now = {"on": VmState.RUNNING, "off": VmState.STOPPED}
    await comes_to(node, **now, never=VmState.RUNNING, always=VmState.STOPPED)
    seen = node.calls["start"]
    await node.stop()
    await node.start()
    await comes_to(node, **now, never=VmState.RUNNING, always=VmState.STOPPED)
    assert node.calls["start"] == seen, "the daemon alone was started anew"
    await boot()
    await node.start()
    await comes_to(node, **now, never=VmState.STOPPED, always=VmState.RUNNING)


async def test_no_vm_starts_on_a_cordoned_node(boot: Boots) -> None:
    node = boot.node
    await node.apply("on", image="tiny", state=STARTED)
    await comes_to(node, on=VmState.RUNNING)
    await node.propose(c.CordonNode(node="n1"))
    for _ in range(2):  # the second boot finds it off, and due since the first
        await boot()
        await node.start()
        await comes_to(node, on=VmState.STOPPED)
    before = node.calls["start"]
    full = replace(node.state.placement_rules, memory_per_mille=1, enforced=True)
    await node.propose(c.SetPlacementRules(rules=full))  # it was on before: no limit keeps it off
    await node.propose(c.UncordonNode(node="n1"))
    await comes_to(node, on=VmState.RUNNING)
    assert node.calls["start"] == before + 1


async def test_a_vm_that_was_moved_before_its_order_starts_at_its_new_node(boot: Boots) -> None:
    node, step = boot.node, OperationState
    await node.apply("on", image="tiny", state=STARTED)
    await comes_to(node, on=VmState.RUNNING)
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


async def test_a_guest_that_went_off_before_stays_off(boot: Boots) -> None:
    node = boot.node
    await node.apply("on", image="tiny", state=STARTED)
    await comes_to(node, on=VmState.RUNNING)
    await node.backend.force_off_externally(node.vm("on").uuid)
    await comes_to(node, on=VmState.STOPPED)
    await boot()
    before = node.calls["observe"]
    await node.start()
    await node.wait_called("observe", before + 1)
    await node.apply("other", image="tiny", state=STARTED)
    await comes_to(node, on=VmState.STOPPED, other=VmState.RUNNING)


class Crash:
    """Ends what passes it for the `at`-th time; `passed` says how often that was."""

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
        async def passing(*arguments: Any) -> Any:
            await self.point()
            result = await call(*arguments)
            await self.point()
            return result

        return passing


async def test_a_crash_at_any_step_neither_loses_nor_repeats_a_start(
    boot: Boots, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, crash = boot.node, Crash()
    await node.apply("off", image="tiny")
    await node.apply("first", image="tiny", state=STARTED)
    await node.apply("second", image="tiny", state=STARTED, autostart_order=1)
    goal = {"off": VmState.STOPPED, "first": VmState.RUNNING, "second": VmState.RUNNING}
    await comes_to(node, **goal)
    for step in ("_keep", "_is_refused"):
        monkeypatch.setattr(AutostartLoop, step, crash.around(getattr(AutostartLoop, step)))

    async def on_again(starts: int) -> None:
        await node.wait_called("start", starts + 2)
        await comes_to(node, **goal)

    async def crashed() -> None:
        await crash.reached.wait()

    while crash.at < crash.passed:  # so that the last round passes all points
        crash.at, crash.passed = crash.at + 1, 0
        crash.reached.clear()
        await boot()
        starts = node.calls["start"]
        await node.start()
        done = spawn(on_again(starts), name="done", on_failure=node.defects.append)
        ended = spawn(crashed(), name="ended", on_failure=node.defects.append)
        await asyncio.wait({done, ended}, return_when=asyncio.FIRST_COMPLETED)
        if ended.done():
            done.cancel()
            await node.stop()
            await node.start()
            await on_again(starts)
        ended.cancel()
        assert node.calls["start"] == starts + 2, f"after a crash at point {crash.at}"
    assert crash.at >= 8


async def test_who_waits_says_so_and_can_be_told_otherwise(boot: Boots) -> None:
    node = boot.node
    await node.apply("db", image="tiny", state=STARTED, autostart_delay_seconds=3600)
    for name in ("app", "other"):
        await node.apply(name, image="tiny", state=STARTED, autostart_order=1)
    await comes_to(node, db=VmState.RUNNING, app=VmState.RUNNING, other=VmState.RUNNING)
    await boot()
    for _ in range(2):  # after the boot, and again when the daemon alone starts anew
        await node.start()
        await comes_to(node, db=VmState.RUNNING)
        await node.until(lambda: node.vm("app").report.message == AUTOSTART_WAIT_MESSAGE)
        assert node.vm("app").state is VmState.STARTING
        await node.stop()
    await node.start()
    await node.apply("app", state=DesiredState.STOPPED, force=True)
    await comes_to(node, app=VmState.STOPPED)
    await node.apply("db", autostart_delay_seconds=0, update_mask=("autostart_delay_seconds",))
    await comes_to(node, db=VmState.RUNNING, app=VmState.STOPPED, other=VmState.RUNNING)


async def test_a_change_while_the_loop_decides_is_not_missed(
    boot: Boots, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, real = boot.node, AutostartLoop._advance
    await node.apply("db", image="tiny", state=STARTED, autostart_delay_seconds=3600)
    await node.apply("app", image="tiny", state=STARTED, autostart_order=1)
    await comes_to(node, db=VmState.RUNNING, app=VmState.RUNNING)
    await boot()

    async def go_on(loop: AutostartLoop, due: BootRecord) -> tuple[BootRecord, float | None]:
        left, wait = await real(loop, due)
        if wait is not None and wait > 3000:  # app waits an hour for db
            await node.until(lambda: node.vm("app").report.message == AUTOSTART_WAIT_MESSAGE)
            await node.apply("db", update_mask=("autostart_delay_seconds",))
            await comes_to(node, db=VmState.RUNNING)
        return left, wait

    monkeypatch.setattr(AutostartLoop, "_advance", go_on)
    before = node.calls["start"]
    await node.start()
    await node.wait_called("start", before + 2)
