"""The lease loop of node n1 with the real rules, leader's planner and guard, in simulated time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.aiokit.watermark import Watermark
from blixard.guard.messages import Status, WatchdogRequest
from blixard.hypervisor.fake.guard import SimulatedGuard
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import LeaseState
from blixard.model.replicated import commands as c
from blixard.model.replicated import ha
from blixard.model.replicated.records import Outcome
from blixard.reconcile.ha.guard_link import GuardLink
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.reconcile.ha.renewal import LeasePorts
from tests.support.clocks.loop_clock import LoopClock
from tests.support.clusters.ha_model import HaCluster

NO_LEADER = BlixardError(Code.UNAVAILABLE, "no leader")


class ControlledGuard(SimulatedGuard):
    """A guard whose status a test can change. While `is_hung`, the status stays the same."""

    is_hung = False
    change: Callable[[Status], Status] = staticmethod(lambda status: status)
    last = Status()

    def read_status(self) -> Status:
        if not self.is_hung:
            self.last = self.change(super().read_status())
        return self.last


class Node:
    """Node n1 with the VM web. Checks at each step that an armed VM is guarded."""

    def __init__(self, run_dir: Path, clock: LoopClock, *, on_pool: bool = False) -> None:
        self._run_dir, self._clock, self._applied = run_dir, clock, Watermark()
        self.cluster = HaCluster()
        (self.cluster.add_pool_vm if on_pool else self.cluster.add_vm)()
        self.cluster.commit(ha.DisarmVms(uuids=("web",)), "n1")
        self.cluster.down.add("n1")  # The model must not act for the node under test.
        self.state = self.cluster.state
        self.reaches_leader = self.reaches_member = self.has_quorum = True
        self.replicates = not on_pool
        self.delayed_type: type | None = None
        self.delayed: list[c.Body] = []
        self.proposed: list[c.Body] = []
        self.failures: list[BaseException] = []
        self.was_frozen = False
        self.boot("boot-1")

    def boot(self, boot_id: str) -> None:
        self.guard = ControlledGuard(
            self._run_dir, boot_id, asyncio.get_running_loop().time, lambda uuid: True
        )
        self.start()

    def start(self, **more_ports: Any) -> None:
        ports = LeasePorts(
            node="n1",
            state=lambda: self.state,
            watch=self._applied.watch,
            read_index=self._read_index,
            propose=self._propose,
            renew_through=self._renew_through,
            now_ms=lambda: self.cluster.now_ms,
            lease_seconds=30,
            watchdog=WatchdogRequest("/dev/stand-in", 15),
            has_watchdog=lambda: True,
            **more_ports,
        )
        link = GuardLink(self.guard, asyncio.get_running_loop().time)
        self.loop = LeaseLoop(ports, link, on_failure=self.failures.append)
        self.loop.start()

    async def stop(self, *, host_shuts_down: bool = False) -> None:
        if host_shuts_down:
            self.loop.announce_shutdown()
            await self.run(1, check=False)
        closing = asyncio.get_running_loop().create_task(self.loop.close())
        while not closing.done():
            await self.run(1, check=False)
        await closing

    async def crash(self) -> None:
        was_connected, self.reaches_leader = self.reaches_leader, False
        await self.stop()
        self.reaches_leader = was_connected

    def disconnect(self) -> None:
        self.reaches_leader = self.reaches_member = False

    def reconnect(self) -> None:
        self.reaches_leader = self.reaches_member = self.has_quorum = True

    @property
    def is_armed(self) -> bool:
        return self.cluster.vm().node == "n1" and self.cluster.vm().is_armed

    @property
    def is_frozen(self) -> bool:
        return "web" in self.guard.read_status().frozen

    async def run(self, seconds: int, *, check: bool = True) -> None:
        for _ in range(seconds):
            self.cluster.run(1, has_quorum=self.has_quorum)
            if self.reaches_leader:
                if self.replicates and self.cluster.vm().node == "n1":
                    self.cluster.replicate(n2=0)
                self._apply()
            await self._pass_second()
            self.was_frozen |= self.is_frozen
            assert not self.failures
            if check and self.is_armed:
                assert "web" in self.loop.guard.instructions.guarded

    async def wait(self, seconds: int) -> None:
        """Let time pass for this node only."""
        self._apply()
        for _ in range(seconds):
            await self._pass_second()

    async def _pass_second(self) -> None:
        for _ in range(2):
            self._clock.advance(0.5)
            for _ in range(12):
                await asyncio.sleep(0)

    def _apply(self) -> None:
        self.state = self.cluster.state
        self._applied.advance(self._applied.value + 1)

    async def _read_index(self) -> int:
        if not self.reaches_leader:
            raise NO_LEADER
        self._apply()
        return self._applied.value

    async def _propose(self, body: c.Body) -> Outcome:
        if not self.reaches_leader:
            raise NO_LEADER
        if type(body) is self.delayed_type:
            self.delayed.append(body)
            raise NO_LEADER
        self.proposed.append(body)
        outcome = self.cluster.propose(body, "n1")
        self._apply()
        return outcome

    async def _renew_through(self, member: str, renewal: ha.RenewLease) -> None:
        if not self.reaches_member or member != "n3":
            raise NO_LEADER
        self.cluster.commit(renewal, member)


@pytest.fixture
async def starting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    node = Node(tmp_path, LoopClock(monkeypatch))
    yield node
    await node.crash()


@pytest.fixture
async def node(starting: Node) -> Node:
    await starting.run(4)
    assert starting.is_armed
    return starting


async def test_vm_is_armed_only_after_the_guard_has_acknowledged_it(starting: Node) -> None:
    starting.guard.change = lambda status: status._replace(serial=min(status.serial, 1))
    await starting.run(20)
    assert starting.loop.guard.instructions.guarded == {"web"}
    assert not starting.is_armed
    starting.guard.change = lambda status: status
    await starting.run(2)
    assert starting.is_armed
    assert not starting.was_frozen


async def test_guard_is_reported_as_soon_as_the_node_has_registered(starting: Node) -> None:
    await starting.crash()
    cluster = starting.cluster
    cluster.commit(c.DeleteVm(uuid="web", stop_force=True, stop_timeout_seconds=0))
    cluster.commit(c.RemoveVm(uuid="web"), "n1")
    registered = replace(cluster.state, leases=cluster.state.leases.remove("n1"))
    cluster.state = starting.state = replace(registered, nodes=registered.nodes.remove("n1"))
    starting.start()
    await starting.wait(1)
    cluster.state = registered
    await starting.wait(1)
    assert cluster.state.leases["n1"].fences_itself


async def test_lease_states_the_timeout_of_the_device_before_arming(starting: Node) -> None:
    starting.guard.change = lambda status: status._replace(timeout_seconds=60 * bool(status.device))
    await starting.run(4)
    first_arming = [type(body) for body in starting.proposed].index(ha.ArmVms)
    assert starting.proposed[first_arming - 1].watchdog_ms == 60_000


async def test_outage_freezes_the_guest_and_its_end_thaws_the_guest(node: Node) -> None:
    node.disconnect()
    node.has_quorum = False
    await node.run(24)
    assert not node.was_frozen
    await node.run(7)
    assert node.is_frozen
    assert node.loop.is_frozen("web")
    await node.run(100)
    node.reconnect()
    await node.run(7)
    assert (node.is_armed, node.is_frozen, node.loop.is_frozen("web")) == (True, False, False)


async def test_guest_that_failed_over_is_killed_and_never_thawed(node: Node) -> None:
    node.disconnect()
    while node.cluster.vm().node == "n1":
        await node.run(1)
    assert node.is_frozen
    node.reconnect()
    await node.run(7)
    assert await node.loop.end_lost_guest("web") is False, "the guest never ran again"
    assert node.cluster.state.leases["n1"].state is LeaseState.ACTIVE


async def test_lease_is_renewed_through_another_member(node: Node) -> None:
    node.reaches_leader = False
    await node.run(100)
    assert (node.is_armed, node.was_frozen) == (True, False)


async def test_node_without_the_log_does_not_regain_its_lease(node: Node) -> None:
    node.disconnect()
    await node.run(31)
    node.reaches_member = True
    await node.run(30)
    assert node.is_frozen
    assert node.cluster.vm().node == "n2"


async def test_stopped_daemon_causes_no_freeze_and_no_failover(node: Node) -> None:
    await node.stop()
    await node.stop(host_shuts_down=True)
    assert node.cluster.state.leases["n1"].state is LeaseState.RELEASED
    await node.run(100)
    assert (node.cluster.vm().node, node.is_armed, node.was_frozen) == ("n1", False, False)
    node.start()
    await node.run(4)
    assert (node.is_armed, node.was_frozen) == (True, False)


async def test_crashed_daemon_continues_its_lease(node: Node) -> None:
    await node.crash()
    node.start()
    await node.run(60)
    assert (node.is_armed, node.was_frozen) == (True, False)
    assert not any(isinstance(body, ha.DisarmVms) for body in node.proposed)


async def test_restarted_daemon_does_not_act_on_a_stale_state(node: Node) -> None:
    await node.crash()
    node.state = HaCluster().state
    node.disconnect()
    node.start()
    await node.run(5)
    assert node.loop.guard.instructions.guarded == {"web"}


async def test_guests_get_time_to_shut_down_with_their_host(node: Node) -> None:
    node.delayed_type = ha.RenewLease
    await node.run(5)
    await node.stop(host_shuts_down=True)
    assert node.cluster.propose(node.delayed[0], "n1").code is Code.CONFLICT
    node.disconnect()
    await node.run(290)
    assert (node.is_armed, node.was_frozen) == (True, False)
    await node.run(20)
    assert (node.is_armed, node.is_frozen) == (True, True)


async def test_shutdown_without_quorum_extends_the_lease_only_once_it_is_committed(
    node: Node,
) -> None:
    node.disconnect()
    node.has_quorum = False
    node.loop.announce_shutdown()
    assert not node.loop.guests_at_risk()
    await node.run(10)
    assert (node.loop.guests_at_risk(), node.was_frozen) == ({"web"}, False)
    await node.run(21)
    assert node.is_frozen
    node.reconnect()
    await node.run(5)
    assert node.cluster.state.leases["n1"].state is LeaseState.SHUT_DOWN
    assert (node.is_armed, node.is_frozen) == (True, False)


async def test_long_shutdown_keeps_its_lease_while_there_is_a_quorum(node: Node) -> None:
    node.loop.announce_shutdown()
    await node.run(320)
    assert (node.is_armed, node.was_frozen) == (True, False)


@pytest.mark.parametrize("follows", [False, True])
async def test_vm_stays_armed_only_if_its_host_follows_the_shutdown_of_the_others(
    node: Node, follows: bool
) -> None:
    for other in ("n2", "n3"):
        node.cluster.down.add(other)
        node.cluster.commit(ha.ReleaseLease(host_shuts_down=True), other)
        await node.run(3)
    if follows:
        node.loop.announce_shutdown()
    await node.run(12)
    node.disconnect()
    await node.run(60)
    assert (node.is_armed, node.was_frozen) == (follows, False)


async def test_cancelled_shutdown_ends_the_longer_lease_before_a_renewal(node: Node) -> None:
    await node.stop(host_shuts_down=True)
    node.delayed_type = ha.RenewLease
    node.reaches_member = False
    node.start()
    await node.run(32)
    assert node.is_frozen


async def test_after_a_boot_an_armed_vm_starts_only_with_a_lease(node: Node) -> None:
    await node.crash()
    node.delayed_type = ha.RenewLease
    node.boot("boot-2")
    assert node.loop.start_blocker(node.cluster.vm())
    admission = asyncio.get_running_loop().create_task(node.loop.admit("web"))
    await node.run(12)
    with pytest.raises(BlixardError, match="has no valid lease") as caught:
        await admission
    assert caught.value.reason == Reason.GUEST_FENCED
    node.delayed_type = None
    await node.run(7)
    assert node.loop.start_blocker(node.cluster.vm()) == ""


async def test_after_a_boot_without_a_guard_the_vm_is_disarmed_and_may_start(node: Node) -> None:
    await node.crash()
    node.boot("boot-2")
    node.guard.is_hung, node.guard.last = True, Status(written_at=-1e9)
    await node.run(2, check=False)
    assert not node.is_armed
    assert node.loop.start_blocker(node.cluster.vm()) == ""
    assert not node.cluster.state.leases["n1"].guard


async def test_vm_with_an_old_replica_is_disarmed_and_not_frozen(node: Node) -> None:
    node.replicates = False
    await node.run(node.cluster.vm().spec.allowed_loss_seconds + 2)
    assert not node.is_armed
    node.disconnect()
    await node.run(60)
    assert (node.cluster.vm().node, node.was_frozen) == ("n1", False)


async def test_delayed_arming_cannot_arm_a_guest_that_is_no_longer_listed(starting: Node) -> None:
    starting.delayed_type = ha.ArmVms
    await starting.run(4)
    starting.cluster.commit(ha.SetHaArmed(armed=False))
    await starting.run(3)
    assert starting.loop.guard.instructions.guarded == set()
    starting.cluster.commit(ha.SetHaArmed(armed=True))
    assert starting.cluster.propose(starting.delayed[0], "n1").code is Code.CONFLICT


@pytest.mark.parametrize("change", [{"stopping": True}, {"error": "the watchdog is busy"}])
async def test_vm_is_disarmed_while_the_guard_cannot_fence(node: Node, change: dict) -> None:
    node.guard.change = lambda status: status._replace(**change)
    await node.run(3)
    assert (node.is_armed, node.loop.guard.instructions.guarded) == (False, set())
    node.guard.change = lambda status: status
    await node.run(10)
    assert (node.is_armed, node.was_frozen) == (True, False)


async def test_node_without_armed_vms_proposes_nothing(node: Node) -> None:
    node.cluster.commit(ha.SetHaArmed(armed=False))
    await node.run(5)
    node.proposed.clear()
    await node.run(60)
    assert node.proposed == []


async def test_failover_waits_for_the_extra_time_of_a_late_watchdog(node: Node) -> None:
    await node.stop()
    node.start(watchdog_extra_seconds=20)
    await node.run(5)
    node.disconnect()
    await node.run(60)
    assert node.cluster.vm().node == "n1"
    await node.run(15)
    assert node.cluster.vm().node == "n2"
