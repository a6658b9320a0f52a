"""Startup of a node's VM reconciliation, including autostart after a host boot.

After each start of the daemon, the loop first waits for a quorum to confirm the state, because a VM
that belongs to this node in the local state may have failed over to another node. Running guests
are not touched meanwhile.

If the host has booted, the loop records in a local file which VMs must start. The file is written
before reconciliation reports those VMs as off, because the state then no longer shows which VMs
were running. The loop then proposes a start for each VM. A start is valid only if the VM has had no
other power change since the file was written. A crash between two steps therefore neither loses nor
repeats a start. VMs later in the autostart order are held back. On a cordoned node, the VMs start
only after the node is uncordoned.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.host.files import write_private
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import ChangeVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.host.autostart import (
    BootRecord,
    NextStarts,
    current_boot_record,
    has_new_power_request,
    plan_next_starts,
    prune_finished,
    starting_orders,
    wait_messages,
    without_vms,
)
from blixard.reconcile.host.cluster_start_order import ClusterStartOrder
from blixard.reconcile.host.cpu_loop import report_cpu_topology
from blixard.reconcile.host.device_loop import report_devices
from blixard.reconcile.host.power_progress import POLL_SECONDS
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.catch_up_status import may_lack_newer_copies
from blixard.state.placement.cordons import cordon_message

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 1.0


class AutostartLoop:
    """Runs until no VM is due (waiting for its autostart) or delays other VMs, or until closed.

    :param boot_id: the kernel's boot ID.
    :param record_path: the file that records the boot and the VMs that are due.
    :param cluster_order: coordinates the order with the other nodes.
    :param start_reconciling: starts the reconciliation of the node's VMs.
    :param wake_vm: wakes the worker of the VM with the given UUID.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        *,
        boot_id: str,
        record_path: Path,
        cluster_order: ClusterStartOrder,
        start_reconciling: Callable[[], None],
        wake_vm: Callable[[str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._boot_id = boot_id
        self._record_path = record_path
        self._cluster_order = cluster_order
        self._starting_orders: dict[tuple[str, int], float] = {}
        self._start_reconciling = start_reconciling
        self._wake_vm = wake_vm
        self._on_failure = on_failure
        self._first_seen: dict[tuple[str, bool], float] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn(self._run(), name="boot", on_failure=self._on_failure)

    async def assume_boot(self) -> None:
        """Let the loop find a new boot, because a reinstalled host has no record of a boot."""
        await self._save_record(BootRecord(id=""), None)

    async def close(self) -> None:
        """Stop the loop. The daemon's next start continues from the file."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        await self._wait_for_quorum()
        if self._ports.state().device_classes:
            await report_devices(self._ports)  # A boot can change the addresses of devices.
        if self._ports.node in self._ports.state().core_users_by_node:
            await report_cpu_topology(self._ports)  # A boot can change the numbers of CPUs.
        stored = await in_thread(self._load_record)
        boot = current_boot_record(self._ports.state(), stored, self._boot_id, self._vms().values())
        if boot.due and boot != stored:
            waits = cordon_message(self._ports.state(), self._ports.node) or "nothing"
            _log.info("host has booted, autostarting VMs", vms=len(boot.due), waits_for=waits)
        await self._save_record(boot, stored)
        changes = await self._watch_changes()
        # Propose the starts before any worker reports the VMs as off.
        boot, wait = await self._advance(boot) if boot.due else (boot, None)
        self._start_reconciling()
        while boot.due or self._starting_orders:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    if await anext(changes, None) is None:
                        return  # The node is stopping.
            changes = await self._watch_changes()
            boot, wait = await self._advance(boot)
        self._cluster_order.publish(())

    async def _watch_changes(self) -> AsyncIterator[int]:
        """Subscribe to future changes. To miss no change, call this before reading the state."""
        changes = self._ports.watch()
        await anext(changes, None)  # Skip the item for the current state.
        return changes

    async def _wait_for_quorum(self) -> None:
        warned = False
        while True:
            try:
                await self._ports.read_index()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
                if not warned:
                    _log.warning("waiting for quorum before starting VMs", error=str(error))
                warned = True
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return

    @staticmethod
    def _now() -> float:
        return asyncio.get_running_loop().time()

    def _vms(self, due: Iterable[str] = ()) -> dict[str, VmRecord]:
        """Return this node's VMs, and the VMs in `due` that have left the node since the boot."""
        state = self._ports.state()
        due_vms = {uuid: state.vms[uuid] for uuid in due if uuid in state.vms}
        return due_vms | {vm.uuid: vm for vm in state.vms_on(self._ports.node)}

    async def _advance(self, boot: BootRecord) -> tuple[BootRecord, float | None]:
        """Propose the due starts and release the next VMs in the autostart order.

        Return the record of the VMs that are still due, and the maximum number of seconds until the
        next call.
        """
        try:
            remaining = await self._propose_starts(prune_finished(boot, self._vms(boot.due)))
        except BlixardError as error:
            _log.warning("failed to autostart VMs, retrying", error=str(error))
            self._hold_back_due_vms(boot)  # Some starts may already be committed.
            return boot, RETRY_SECONDS
        next_starts = await self._plan(remaining)
        remaining = without_vms(remaining, {vm.uuid for vm in next_starts.vms})
        await self._save_record(remaining, boot)
        self._hold_back_due_vms(remaining)
        return remaining, 0.0 if next_starts.vms else next_starts.wait_seconds

    async def _plan(self, boot: BootRecord) -> NextStarts:
        """Publish this node's progress, and return the VMs whose turn has come in the cluster."""
        cluster, vms, now = self._cluster_order, self._vms(boot.due).values(), self._now()
        self._starting_orders = starting_orders(boot, vms, self._first_seen, now)
        cluster.publish(self._starting_orders)
        ready = plan_next_starts(boot, (*vms, *cluster.failed_over_vms()), self._first_seen, now)
        if ready.vms:
            turns = {vm.owner: vm.spec.autostart_order for vm in ready.vms}
            waiting = await cluster.waiting_tenants(turns)
            released = tuple(vm for vm in ready.vms if vm.owner not in waiting)
            return NextStarts(released, POLL_SECONDS)
        wait = min([ready.wait_seconds or math.inf, *self._starting_orders.values()])
        return NextStarts(wait_seconds=None if wait == math.inf else wait)

    async def _propose_starts(self, boot: BootRecord) -> BootRecord:
        """Propose a start for each due VM that has had no power change and is not migrating.

        On a cordoned node, a VM is started only if a start was already pending before the boot.
        That start must complete, because draining the node waits for pending power requests.
        """
        if may_lack_newer_copies(self._ports.state()):
            return boot
        while True:
            vms = self._vms(boot.due).values()
            candidates = [
                vm for vm in vms if vm.uuid in boot.due and not has_new_power_request(boot, vm)
            ]
            if not (
                candidates := [
                    vm
                    for vm in candidates
                    if vm.moving is UNSET and not self._waits_for_uncordon(vm)
                ]
            ):
                return boot
            boot = without_vms(
                boot, {vm.uuid for vm in candidates if await self._propose_start_is_refused(vm)}
            )

    def _waits_for_uncordon(self, vm: VmRecord) -> bool:
        """Return whether the VM must wait until the node is uncordoned."""
        return vm.settled and self._ports.node in self._ports.state().cordons

    def _hold_back_due_vms(self, boot: BootRecord) -> None:
        """Hold back the VMs that are still due, and wake the workers whose wait has changed."""
        cluster, held_back, vms = self._cluster_order, self._ports.held_back, self._vms(boot.due)
        now = self._now()
        nearby = (*vms.values(), *cluster.failed_over_vms())
        unfinished = [vm for vm in nearby if starting_orders(boot, [vm], self._first_seen, now)]
        waiting = filter(None, map(vms.get, boot.due))
        messages = wait_messages(waiting, unfinished + cluster.awaited_vms)
        changed = [uuid for uuid in held_back if held_back[uuid] != messages.get(uuid)]
        held_back.clear()
        held_back.update(messages)
        for uuid in changed:
            self._wake_vm(uuid)

    async def _propose_start_is_refused(self, vm: VmRecord) -> bool:
        """Propose a VM's start, and return whether it was refused permanently.

        A conflict returns False, so that the caller retries.
        """
        body = ChangeVm(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            spec=vm.spec,
            power=Power.RUNNING,
            again=True,
        )
        outcome = await self._ports.propose(body)
        current_vm = self._ports.state().vms.get(vm.uuid, vm)
        if outcome.code in {None, Code.CONFLICT} or self._waits_for_uncordon(current_vm):
            return False
        _log.warning("failed to autostart VM", vm=vm.name, reason=outcome.message)
        return True

    async def _save_record(self, boot: BootRecord, stored: BootRecord | None) -> None:
        if boot == stored:
            return
        try:
            await in_thread(lambda: write_private(self._record_path, msgspec.json.encode(boot)))
        except OSError as error:  # For example a full disk. The due VMs are still known in memory.
            _log.error(
                "failed to write the autostart record",
                path=str(self._record_path),
                error=str(error),
            )

    def _load_record(self) -> BootRecord | None:
        try:
            return msgspec.json.decode(self._record_path.read_bytes(), type=BootRecord)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.MsgspecError) as error:
            _log.error(
                "failed to read the autostart record", path=str(self._record_path), error=str(error)
            )
            return None
