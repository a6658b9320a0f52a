"""A node's side of high availability: renews the lease, instructs the guard, and arms VMs.

The loop needs no hypervisor and starts before the daemon connects to libvirtd, because libvirtd may
be blocked by a frozen guest, which needs this loop in order to be thawed. A node without
highly available VMs reports whether it can fence itself, and its return after a boot or a failure.
The modules `arming`, `prospects` and `handover` make the decisions.

The guard is the service that freezes or kills a node's guests when the node's lease expires. An
*armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import structlog
from msgspec import UNSET

from blixard.aiokit.tasks import spawn
from blixard.guard.messages import Instructions
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import SHUTDOWN_LEASES, HaMode
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import ArmVms, DisarmVms, ReleaseLease, RenewLease
from blixard.model.replicated.handover import ConfirmHandover
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.fencing import SendLastChanges
from blixard.reconcile.ha.arming import (
    Ability,
    ArmingPlan,
    Verdicts,
    VmSets,
    current_ability,
    disputed_guests,
    keeping_guests,
    plan_arming,
    with_lost_guests,
)
from blixard.reconcile.ha.guard_link import GuardLink
from blixard.reconcile.ha.handover import handed_over_guests, has_exited, needs_reset
from blixard.reconcile.ha.last_changes import LastChanges
from blixard.reconcile.ha.prospect_tracker import ProspectTracker
from blixard.reconcile.ha.renewal import LeasePorts, send_renewal
from blixard.reconcile.local_vms import LocalVms
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.ha.requirements import quorum_blocker
from blixard.state.pools.disks import has_shared_disk

_log = structlog.get_logger(__name__)

ACKNOWLEDGE_POLL_SECONDS = 0.05
ACTIVE_POLL_SECONDS = 0.5
IDLE_POLL_SECONDS = 5.0
"""The three intervals at which the guard's status is read.

The first applies while the guard has yet to acknowledge new instructions, the second while the node
has highly available VMs, and the third otherwise.
"""
RETRY_SECONDS = 1.0
WAIT_SECONDS = 10.0
"""How long other loops wait for the guard.

A stopping daemon waits equally long for its last command to be applied.
"""
UNARMED_RELEASE_SECONDS = 1.0
"""How long a daemon without armed guests tries to announce its stop, which is then no failure."""


class LeaseLoop:
    """Runs until closed, and implements `Fencing`. `on_failure` is called if the loop crashes."""

    def __init__(
        self, ports: LeasePorts, guard: GuardLink, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self.guard = guard
        self._on_failure = on_failure
        self._vms = LocalVms(ports.node, lambda vm: vm.spec.ha is HaMode.RESTART or vm.is_armed)
        self._handovers = LocalVms(ports.node, lambda vm: vm.current_handover is not None)
        self._confirming_task: asyncio.Task[None] | None = None
        self._is_busy: Callable[[str], bool] = lambda uuid: False
        self._vm_sets = VmSets()
        self._tasks: set[asyncio.Task[None]] = set()
        self._arming_task: asyncio.Task[None] | None = None
        self._wakeup = asyncio.Event()
        self._prospects = ProspectTracker(ports, guard.clock, self._spawn, self._wakeup.set)
        self._last_changes = LastChanges(self._spawn, self._wakeup.set)
        self._pass_done = asyncio.Event()
        # After a restart, the local state can be older than the state from which the guard's
        # instructions were derived. The guard's list is therefore left unchanged until this node
        # has caught up with the log.
        self._is_caught_up = False
        self._is_closed = False
        self._is_host_shutting_down = False
        self._last_renewal: tuple[float, Ability | None] = (-math.inf, None)
        self._killed: dict[str, bool] = {}
        self._fenced_starts: dict[str, tuple[int, int]] = {}
        self._on_frozen: Callable[[frozenset[str]], None] = lambda uuids: None
        self.frozen: frozenset[str] = frozenset()

    def start(self) -> None:
        """Start the loop. The node must have the cluster state."""
        self.guard.refresh()
        self.frozen = self.guard.frozen_guests()
        for work in (self._catch_up(), self._watch_state(), self._run()):
            self._spawn(work)

    def report_frozen_to(self, listener: Callable[[frozenset[str]], None]) -> None:
        """Call `listener` with the frozen guests, now and after each change."""
        self._on_frozen = listener
        listener(self.frozen)

    @property
    def has_armed_guests(self) -> bool:
        """Whether any VM is armed or on the guard's list."""
        return bool(self._vm_sets.armed or self.guard.instructions.guarded)

    def announce_shutdown(self) -> None:
        """Announce the host's shutdown from now on, instead of renewing the lease.

        The VMs stay armed. Each committed announcement extends the lease to `SHUTDOWN_LEASES`
        durations, so that the guests can finish even if the quorum goes away meanwhile.
        """
        self._is_host_shutting_down = True
        self._last_renewal = (-math.inf, None)
        self._wakeup.set()

    def guests_at_risk(self) -> frozenset[str]:
        """Return the guests on the guard's list if a renewal of the lease is overdue."""
        instructions, ports = self.guard.instructions, self._ports
        overdue_at = instructions.deadline - ports.lease_seconds + 1.5 * ports.renewal_seconds
        return instructions.guarded if self.guard.clock() > overdue_at else frozenset()

    async def close(self) -> None:
        """Stop the loop, and release the lease so that the stop causes no freeze and no failover.

        Without quorum the guests stay armed, and the guard freezes them when the lease ends. A
        second call does nothing. After `announce_shutdown`, the lease is not released.
        """
        if self._is_closed:
            return
        self._is_closed = True
        tasks = tuple(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._is_host_shutting_down:
            return
        if not self.has_armed_guests:
            if self._ports.node in self._ports.state().leases:
                with suppress(TimeoutError):
                    async with asyncio.timeout(UNARMED_RELEASE_SECONDS):
                        await self._commit(ReleaseLease())
            return
        try:
            async with asyncio.timeout(WAIT_SECONDS):
                while not await self._commit(ReleaseLease()):  # noqa: ASYNC110 - a retry, not a poll
                    await asyncio.sleep(RETRY_SECONDS)
        except TimeoutError:
            _log.error("failed to release the lease: the guard will freeze the armed guests")
            return
        self._instruct(self._with_lost_guests()._replace(guarded=frozenset(), watchdog=None))

    # The methods of the `Fencing` protocol.

    def is_frozen(self, uuid: str) -> bool:
        vm = self._ports.state().vms.get(uuid)
        return uuid in self.frozen or (vm is not None and vm.current_handover is not None)

    def has_killed(self, vm: VmRecord) -> bool:
        self._note_fenced_guests()  # The hypervisor's event can come before the next pass.
        return self._fenced_starts.get(vm.uuid) == (vm.permit_epoch, vm.power_generation)

    def _note_fenced_guests(self) -> None:
        """Remember which start of each VM the guard ends, because the guard does not."""
        fenced = self.guard.frozen_guests() & self.guard.instructions.shared
        for vm in filter(None, map(self._vms.vms.get, fenced)):
            if vm.settled:
                self._fenced_starts[vm.uuid] = vm.permit_epoch, vm.power_generation

    def watch_work(self, is_busy: Callable[[str], bool]) -> None:
        self._is_busy = is_busy

    def before_handover(self, send_last_changes: SendLastChanges) -> None:
        self._last_changes.send = send_last_changes

    def start_blocker(self, vm: VmRecord) -> str:
        guard, uuid = self.guard, vm.uuid
        if vm.current_handover is not None:
            return "the VM is failing over to another node"
        if uuid in guard.instructions.lost or uuid in guard.acknowledged.lost:
            return "blixard-guard has yet to end an earlier guest of this VM"
        if not vm.is_armed and uuid not in guard.instructions.guarded:
            return ""
        if not guard.lease_holds or uuid in self.frozen:
            return f"the VM is armed, and node {self._ports.node} has no valid lease"
        is_listed = uuid in guard.instructions.guarded and uuid in guard.acknowledged.guarded
        if not (is_listed and guard.is_running and self._is_ability_recorded()):
            return "the VM is armed, and blixard-guard does not guard it yet"
        return ""

    async def admit(self, uuid: str) -> None:
        def blocker() -> str:
            vm = self._ports.state().vms.get(uuid)
            if vm is None or (vm.node != self._ports.node and uuid not in self._lost_guests()):
                return ""
            return self.start_blocker(vm)

        if not await self._wait_until(lambda: not blocker()):
            raise BlixardError(Code.UNAVAILABLE, blocker(), reason=Reason.GUEST_FENCED)

    async def end_lost_guest(self, uuid: str) -> bool | None:
        def is_settled() -> bool:
            listed = self.guard.instructions.guarded | self.guard.instructions.lost
            return uuid not in listed or not self.guard.is_running

        if uuid in handed_over_guests(self._ports.state(), self._ports.node):
            return False
        if not await self._wait_until(is_settled):
            why = f"blixard-guard has not yet ended the guest of VM {uuid}"
            raise BlixardError(Code.UNAVAILABLE, why, reason=Reason.GUEST_FENCED)
        return self._killed.get(uuid)

    async def _wait_until(self, condition: Callable[[], bool]) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_SECONDS):
                if not condition():
                    self._wakeup.set()
                while not condition():
                    await self._pass_done.wait()
        return condition()

    def _lost_guests(self) -> frozenset[str]:
        return self.guard.instructions.lost | self.guard.acknowledged.lost

    # The loop.

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = spawn(work, name="lease", on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _catch_up(self) -> None:
        while not self._is_caught_up:
            try:
                await self._ports.read_index()
                self._is_caught_up = True
            except BlixardError:
                await asyncio.sleep(RETRY_SECONDS)
        self._wakeup.set()

    async def _watch_state(self) -> None:
        last: tuple[object, ...] = ()
        async for _ in self._ports.watch():
            state = self._ports.state()
            lease = state.leases.get(self._ports.node)
            inputs = (lease, state.ha_disarmed, id(state.members), self._ports.node in state.nodes)
            self._refresh_vms()
            if inputs != last:
                self._wakeup.set()
            last = inputs

    def _refresh_vms(self) -> None:
        """Read the node's VMs from the newest state, and wake the loop if any has changed."""
        state = self._ports.state()
        if self._vms.refresh(state) + self._handovers.refresh(state):
            self._vm_sets = VmSets.of(self._vms.vms.values())
            for uuid in self._fenced_starts.keys() - self._vm_sets.owned:
                del self._fenced_starts[uuid]
            self._wakeup.set()

    async def _run(self) -> None:
        while True:
            self._wakeup.clear()
            self._run_pass()
            self._pass_done.set()
            self._pass_done = asyncio.Event()
            with suppress(TimeoutError):
                async with asyncio.timeout(self._poll_seconds()):
                    await self._wakeup.wait()

    def _poll_seconds(self) -> float:
        guard = self.guard
        if guard.is_running and not guard.is_acknowledged:
            return ACKNOWLEDGE_POLL_SECONDS
        if self._needs_lease() or guard.instructions.lost or self.frozen:
            return min(ACTIVE_POLL_SECONDS, self._ports.renewal_seconds / 2)
        return IDLE_POLL_SECONDS

    def _run_pass(self) -> None:
        """Take all steps that are possible now. Proposals run as tasks, so none delays another."""
        self.guard.refresh()
        self._refresh_vms()
        self._note_fenced_guests()
        if self._is_caught_up:
            self._update_instructions()
            self._confirm_handovers()
            verdicts = self._prospects.verdicts()
            is_idle = self._arming_task is None or self._arming_task.done()
            if is_idle and not self._is_host_shutting_down:
                self._start_arming(self._plan(verdicts))
        self._renew_if_due()
        if (frozen := self.guard.frozen_guests()) != self.frozen:
            if frozen - self.frozen and not self.guard.lease_holds:
                _log.warning("no valid lease: armed guests are frozen", guests=len(frozen))
            elif not frozen:
                _log.info("no guest is frozen any more")
            self.frozen = frozen
            self._on_frozen(frozen)

    def _needs_lease(self) -> bool:
        """Return whether the guard lists any guest, or the node has VMs that it may soon arm."""
        if self.guard.instructions.guarded:
            return True
        return bool(self._vms.vms) and self.guard.is_running and not self._ports.state().ha_disarmed

    def _ability(self) -> Ability:
        guard, ports = self.guard, self._ports
        expected_ms = ports.watchdog.timeout_seconds * 1000 if ports.has_watchdog() else 0
        return current_ability(
            guard.instructions, guard.status, guard.clock(), expected_watchdog_ms=expected_ms
        ).delayed_by(ports.watchdog_extra_seconds * 1000)

    def _is_ability_recorded(self) -> bool:
        return self._ability().is_recorded(self._ports.state().leases.get(self._ports.node))

    def _with_lost_guests(self) -> Instructions:
        self._refresh_vms()
        ports = self._ports
        return with_lost_guests(self.guard.instructions, ports.state(), ports.node, self._vm_sets)

    def _instruct(self, instructions: Instructions) -> None:
        """Instruct the guard. After a failure the old instructions apply, which is always safe."""
        old, ports = self.guard.instructions, self._ports
        disputed = disputed_guests(old, ports.state(), ports.node, self._vm_sets)
        instructions = keeping_guests(instructions, old, disputed, self.guard.clock())
        shared = instructions.shared & (instructions.guarded | instructions.lost)
        try:
            self.guard.instruct(instructions._replace(shared=shared))
        except BlixardError as error:
            _log.error("failed to instruct the guard", error=str(error))

    def _update_instructions(self) -> None:
        guard, state = self.guard, self._ports.state()
        instructions = self._with_lost_guests()
        handed_over = handed_over_guests(state, self._ports.node)
        saving = self._last_changes.pending(state, self._handovers.vms.values(), instructions.lost)
        given_up = handed_over.union(self._handovers.vms.keys() - saving)
        shared = {uuid for uuid, vm in self._handovers.vms.items() if has_shared_disk(state, vm)}
        # A guest can boot with a new device before its node has a quorum to arm the VM again.
        shared |= self._vm_sets.with_devices
        instructions = instructions._replace(
            lost=instructions.lost | given_up, shared=(instructions.shared - handed_over) | shared
        )
        if guard.status is not None and guard.is_acknowledged:
            for uuid in guard.instructions.lost - guard.status.alive - given_up:
                self._killed[uuid] = uuid in guard.status.found_running
                instructions = instructions._replace(lost=instructions.lost - {uuid})
        if self._killed:
            awaited = {old_disk.vm for old_disk in state.old_disks.values() if old_disk.awaited}
            self._killed = {uuid: ran for uuid, ran in self._killed.items() if uuid in awaited}
        watchdog = self._ports.watchdog if self._needs_lease() else None
        self._instruct(instructions._replace(watchdog=watchdog))

    def _confirm_handovers(self) -> None:
        if self._confirming_task is not None and not self._confirming_task.done():
            return
        instructions = self.guard.instructions
        for uuid, vm in self._handovers.vms.items():
            assert vm.current_handover is not None
            # A step that began earlier, such as growing a disk, may still write to a shared pool.
            may_write = uuid in instructions.shared and self._is_busy(uuid)
            if not (vm.is_handed_over or may_write) and has_exited(
                uuid, instructions, self.guard.status
            ):
                command = ConfirmHandover(uuid=uuid, id=vm.current_handover.id)
                self._confirming_task = self._spawn(self._confirm(command))
                return

    async def _confirm(self, command: ConfirmHandover) -> None:
        if await self._commit(command):
            _log.warning("ended a guest, so that its VM can fail over", uuid=command.uuid)
            self._wakeup.set()
        else:
            await asyncio.sleep(RETRY_SECONDS)

    def _plan(self, verdicts: Verdicts) -> ArmingPlan:
        return plan_arming(
            self._ports.state(),
            self._ports.node,
            self._vm_sets,
            self.guard.instructions,
            verdicts=verdicts,
            ability=self._ability(),
            acknowledged=self.guard.is_acknowledged,
            now=self.guard.clock(),
        )

    def _start_arming(self, plan: ArmingPlan) -> None:
        instructions = self.guard.instructions
        shared = plan.to_list & self._vm_sets.fenced_by_kill
        self._instruct(
            instructions._replace(
                guarded=instructions.guarded | plan.to_list, shared=instructions.shared | shared
            )
        )
        if plan.to_disarm:
            self._arming_task = self._spawn(self._disarm(plan.to_disarm))
        elif plan.to_arm:
            turn = self._ports.state().leases[self._ports.node].turn
            killed = tuple(sorted(instructions.shared.intersection(plan.to_arm)))
            command = ArmVms(epochs=plan.to_arm, turn=turn, shared=killed or UNSET)
            self._arming_task = self._spawn(self._arm(command))

    async def _arm(self, command: ArmVms) -> None:
        if await self._commit(command):
            _log.info("armed VMs", uuids=sorted(command.epochs))
            self._wakeup.set()
        else:
            await asyncio.sleep(RETRY_SECONDS)

    async def _disarm(self, uuids: frozenset[str]) -> None:
        if await self._commit(DisarmVms(uuids=tuple(sorted(uuids)))):
            _log.info("disarmed VMs", uuids=sorted(uuids))
            instructions = self._with_lost_guests()
            self._instruct(instructions._replace(guarded=instructions.guarded - uuids))
            self._wakeup.set()
        else:
            await asyncio.sleep(RETRY_SECONDS)

    async def _commit(self, body: Body) -> bool:
        try:
            outcome = await self._ports.propose(body)
        except BlixardError as error:
            _log.info("failed to propose", command=type(body).__name__, error=str(error))
            return False
        if outcome.code is not None:
            _log.info("command refused", command=type(body).__name__, reason=outcome.message)
        return outcome.code is None

    def _renew_if_due(self) -> None:
        state, ports, now = self._ports.state(), self._ports, self.guard.clock()
        if ports.node not in state.nodes:
            return
        is_stuck = needs_reset(state, ports.node, self._handovers.vms.values(), self.guard.status)
        if is_stuck and ports.has_only_own_guests():
            return
        lease, ability = state.leases.get(ports.node), self._ability()
        if self._is_host_shutting_down:
            if lease is not None and now - self._last_renewal[0] >= ports.renewal_seconds / 2:
                self._last_renewal = (now, None)
                self._spawn(self._announce(now + SHUTDOWN_LEASES * ports.lease_seconds))
            return
        is_boot_new = upgrade_is_finished(state) and not (lease and lease.boot == ports.boot_id)
        boot = ports.boot_id if is_boot_new else ""
        # A handover needs the lease even for a VM without high availability. Without a lease, the
        # guard would let the watchdog reset the host if the guest is slow to exit.
        if not (self._needs_lease() or self._handovers.vms):
            may_use_ha = lease is not None or not quorum_blocker(state)
            has_returned = lease is not None and (boot or lease.has_open_failure)
            is_recorded = ability.is_recorded(lease) and not has_returned
            if not (self._is_caught_up and may_use_ha) or is_recorded:
                return
        last_at, last_ability = self._last_renewal
        if now - last_at < ports.renewal_seconds and ability == last_ability:
            return
        # A cancelled host shutdown leaves the guard with an extended deadline. Shorten that
        # deadline before sending the renewal. Once the renewal is committed, the leader again waits
        # only the normal timeout before a failover, and the guard must have fenced the guests by
        # then. Shortening the deadline only after the reply would be unsafe, because the reply can
        # be lost.
        deadline = now + ports.lease_seconds
        if self.guard.instructions.deadline > deadline:
            self._instruct(self.guard.instructions._replace(deadline=deadline))
            if self.guard.instructions.deadline > deadline:
                return
        self._last_renewal = (now, ability)
        renewal = RenewLease(
            node=ports.node,
            sent_at_ms=ports.now_ms(),
            lease_ms=math.ceil(ports.lease_seconds * 1000),
            guard=ability.guard,
            watchdog_ms=ability.watchdog_ms,
            turn=lease.turn if lease is not None else 0,
            boot=boot or UNSET,
        )
        self._spawn(self._renew(renewal, deadline))

    async def _announce(self, deadline: float) -> None:
        """Announce the shutdown, and extend the lease until `deadline` if that is committed."""
        if await self._commit(ReleaseLease(host_shuts_down=True)):
            instructions = self._with_lost_guests()
            self._instruct(instructions._replace(deadline=max(instructions.deadline, deadline)))
            self._wakeup.set()

    async def _renew(self, renewal: RenewLease, deadline: float) -> None:
        """Send the renewal, and extend the lease until `deadline` if the renewal is committed."""

        def extend(instructions: Instructions) -> None:
            self._instruct(instructions._replace(deadline=max(instructions.deadline, deadline)))
            self._wakeup.set()

        def on_direct() -> None:
            self._is_caught_up = True
            extend(self._with_lost_guests())

        # If its own proposal stalls, a node asks other members to propose the renewal. Allow that
        # only while the lease is still valid. Such a node may not be receiving the log, and so
        # cannot know which VMs have failed over. If that node regained an expired lease, it could
        # thaw a guest that now runs elsewhere. The lease is left to expire instead, so that the VMs
        # fail over and do not stay frozen.
        def may_forward() -> bool:
            return self.guard.lease_holds and bool(self.guard.instructions.guarded)

        def on_forwarded() -> None:
            if self.guard.lease_holds:
                extend(self.guard.instructions)

        await send_renewal(
            self._ports,
            renewal,
            may_forward=may_forward,
            on_direct=on_direct,
            on_forwarded=on_forwarded,
        )
