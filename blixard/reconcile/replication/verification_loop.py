"""Verifies the disks of the VMs that have failed over to this node, and reports the results."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.verification import ReportVerification, VerificationRecord, VerificationState
from blixard.model.vm import VmState
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.replication import plan
from blixard.reconcile.replication.ports import ReplicationPorts
from blixard.replication.promoted import PromotedDisks
from blixard.state.vm.disk_damage import describe_damage
from blixard.state.vm.verification import is_verifying, verification_of

CONCURRENCY = 2
"""How many VMs are read at once. There is no rate limit, because replication waits meanwhile."""
_REPORT_AFTER_FAILURES = 3
"""Single failures are normal, because a start, a stop or a snapshot interrupts the read session."""
_ERROR_LENGTH = 300

_log = structlog.get_logger(__name__)


class VerificationLoop:
    """Runs a task for each local VM that has a verification record.

    :param wait_for_starts: returns once the guests that have just failed over have started.
    """

    def __init__(
        self,
        ports: ReplicationPorts,
        wait_for_starts: Callable[[], Awaitable[None]],
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._wait_for_starts = wait_for_starts
        self._on_failure = on_failure
        self._slots = asyncio.Semaphore(CONCURRENCY)

    async def run(self) -> None:
        """Run until cancelled."""
        ports, tasks = self._ports.vms, dict[str, asyncio.Task[None]]()
        local = LocalVms(ports.node, _is_ready)
        try:
            async for _ in ports.watch(lambda: (ports.state().vms,)):
                for uuid, old, new in local.refresh(ports.state()):
                    if old is not None and new is not None and _task_key(old) == _task_key(new):
                        continue
                    await cancel_and_wait(tasks.pop(uuid, None))
                    if new is not None:
                        tasks[uuid] = spawn(
                            self._verify(uuid, new.permit_epoch),
                            name=f"verification of {uuid}",
                            on_failure=self._on_failure,
                        )
        finally:
            await cancel_and_wait_all(set(tasks.values()))

    async def _verify(self, uuid: str, epoch: int) -> None:
        ports, failures = self._ports.vms, 0
        disks = PromotedDisks(ports.backend, uuid, ports.files(uuid))
        while True:
            vm = None
            try:
                # While the log is being replayed, the state can show an earlier verification.
                await ports.read_index()
                vm = ports.state().vms.get(uuid)
                if vm is None or vm.permit_epoch != epoch or await self._step(vm, disks):
                    return
                failures = 0
            except BlixardError as error:
                failures += 1
                _log.warning("failed to verify VM disks, retrying", uuid=uuid, error=str(error))
                if vm is not None and failures >= _REPORT_AFTER_FAILURES:
                    await self._report_error(vm, error)
                await asyncio.sleep(plan.retry_seconds(failures))

    async def _step(self, vm: VmRecord, disks: PromotedDisks) -> bool:
        """Take the next step, and return whether nothing is left to do."""
        if (record := verification_of(vm)) is None:
            return True
        if not vm.spec.protect.copies and (is_verifying(vm) or record.damage):
            if is_verifying(vm):
                with suppress(BlixardError):  # A broken domain must not prevent the cancellation.
                    await disks.delete_checkpoints()
            cancelled = replace(record, state=VerificationState.CANCELLED, damage=(), error="")
            await self._report(vm, record, cancelled)
        elif is_verifying(vm):
            await self._verify_slice(vm, record, disks)
        else:
            await disks.remove_files()
            return True
        return False

    async def _verify_slice(
        self, vm: VmRecord, record: VerificationRecord, disks: PromotedDisks
    ) -> None:
        volumes = self._ports.vms.state().volumes
        names = {volumes[disk.volume].uuid: disk.volume for disk in vm.spec.disks}
        await self._wait_for_starts()
        async with self._slots:
            new = await disks.verify_slice(record, names)
        self._ports.on_scrubbed(new.verified_bytes - record.verified_bytes)
        await self._report(vm, record, new)
        if new.damage != record.damage:
            _log.error(
                "promoted replica is damaged", vm=vm.name, damage=describe_damage(new.damage)
            )
            self._ports.on_damage()
        if new.state is not VerificationState.RUNNING:
            _log.info("verified VM disks", vm=vm.name, result=new.state.value, note=new.omission)

    async def _report_error(self, vm: VmRecord, error: BlixardError) -> None:
        record, message = verification_of(vm), error.message[:_ERROR_LENGTH]
        if record is not None and is_verifying(vm) and record.error != message:
            with suppress(BlixardError):
                await self._report(vm, record, replace(record, error=message))

    async def _report(
        self, vm: VmRecord, previous: VerificationRecord, new: VerificationRecord
    ) -> None:
        outcome = await self._ports.vms.propose(
            ReportVerification(
                uuid=vm.uuid, epoch=vm.permit_epoch, previous=previous, verification=new
            )
        )
        if outcome.code is not None:
            raise BlixardError(outcome.code, outcome.message)


def _is_ready(vm: VmRecord) -> bool:
    """Return whether the VM has a verification record, and a domain whose disks can be read."""
    has_domain = not vm.deleting and vm.report.state is not VmState.CREATING
    return has_domain and verification_of(vm) is not None


def _task_key(vm: VmRecord) -> tuple[object, ...]:
    """Return a value whose change restarts the VM's task."""
    return vm.permit_epoch, bool(vm.spec.protect.copies)
