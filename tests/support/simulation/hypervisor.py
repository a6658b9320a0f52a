"""The guests of a simulated host, their guard, and a daemon's connection to the hypervisor."""

from __future__ import annotations

import errno
import os
import signal
from collections.abc import Collection, Coroutine
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from blixard.config.settings import Settings
from blixard.daemon.host.hypervisor import configured_networks
from blixard.guard.decision import ProcessState, forbidden_guests
from blixard.guard.messages import Instructions, Status
from blixard.guard.processes import GuestProcess
from blixard.guard.service import CHECK_SECONDS, Guard
from blixard.hypervisor.contract.backend import ACTIVE_STATES, DomainState, Event
from blixard.hypervisor.fake import FakeBackend, devices, migration
from blixard.hypervisor.fake.guard import SimulatedWatchdog
from blixard.hypervisor.fake.store import DomainRecord, FakeStore
from blixard.hypervisor.host.files import file_errors, translate_os_error
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.live_disks import guest_path
from blixard.model.errors import BlixardError, Code
from tests.support.simulation.loop import Process, current_process, is_atomic, running_loop

if TYPE_CHECKING:
    from tests.support.simulation.host import SimulatedHost

T = TypeVar("T")
EXECUTING_STATES = frozenset({DomainState.RUNNING, DomainState.STOPPING})
_TRANSFER_STAGES = frozenset(
    {"send", *(f"send:{s}" for s in ("starting", "disks", "memory", "switching", "answered"))}
)
_NEEDS_SPACE = frozenset({"write_disk", "write_disk:write", "receive", "snapshot_create"})


class Domains(FakeStore):
    """The domains of a host, which outlive its daemon. Implements the guard's `Processes`."""

    def __init__(self, host: SimulatedHost) -> None:
        super().__init__(host.data_dir / "fake")
        self._host = host
        self.records: dict[str, DomainRecord] = {}
        self.frozen: set[str] = set()
        self.backend: Hypervisor | None = None

    def load(self) -> dict[str, DomainRecord]:
        self.records = super().load()
        return dict(self.records)

    def save(self, record: DomainRecord) -> None:
        uuid = record.domain.uuid
        super().save(record)
        before, self.records[uuid] = self.records.get(uuid), record
        if record.state not in ACTIVE_STATES:
            self.frozen.discard(uuid)
        self._host.cluster.on_domain_change(self._host, before, record)

    def remove(self, uuid: str) -> None:
        super().remove(uuid)
        self.records.pop(uuid, None)
        self.frozen.discard(uuid)

    def is_executing(self, uuid: str) -> bool:
        """Return whether a guest's CPUs are running."""
        record = self.records.get(uuid)
        return record is not None and record.state in EXECUTING_STATES and uuid not in self.frozen

    def active(self) -> list[str]:
        """Return the UUIDs of the guests that have a process."""
        return [uuid for uuid, record in self.records.items() if record.state in ACTIVE_STATES]

    def set_state(self, uuid: str, state: DomainState, reason: str) -> None:
        """Change a guest's state without the daemon. An ended guest loses its dirty bitmaps."""
        record = replace(self.records[uuid], state=state, reason=reason)
        self.save(record if state in ACTIVE_STATES else replace(record, checkpoints={}))
        if self.backend is not None:
            self.backend.notice(self.records[uuid])

    def find(self, uuids: Collection[str]) -> list[GuestProcess]:
        states = dict.fromkeys(self.frozen, ProcessState.STOPPED)
        found = (uuid for uuid in self.active() if uuid in uuids)
        return [GuestProcess(uuid, 0, 0, states.get(uuid, ProcessState.RUNNING)) for uuid in found]

    def send(self, process: GuestProcess, signal_number: signal.Signals) -> None:
        if signal_number is signal.SIGSTOP:
            self.frozen.add(process.uuid)
        elif signal_number is signal.SIGKILL:
            self.set_state(process.uuid, DomainState.FAILED, "crashed")
        else:
            self.frozen.discard(process.uuid)
            record = self.records[process.uuid]
            self._host.cluster.on_domain_change(self._host, record, record)


class GuardService:
    """The real guard in a process of its own, for one boot. Also implements `GuardFiles`."""

    def __init__(self, host: SimulatedHost) -> None:
        self.process, self._loop = Process(host.name), running_loop()
        self._instructions: Instructions | None = None
        self._status: Status | None = None
        self._guard = Guard(self, host.domains, SimulatedWatchdog(), self._loop.time)
        self._check_regularly()

    def is_fencing(self, uuid: str) -> bool:
        """Return whether the guard lists a guest, and the node's lease has ended."""
        instructions = self._guard.instructions
        return uuid in instructions.guarded and instructions.deadline <= self._loop.now

    def forbids(self, uuid: str) -> bool:
        """Return whether libvirt's hook, which reads the instructions, would refuse a start."""
        return uuid in forbidden_guests(self._instructions or Instructions(), self._loop.now)

    def read_instructions(self) -> Instructions:
        if self._instructions is None:
            raise FileNotFoundError
        return self._instructions

    def write_instructions(self, instructions: Instructions) -> None:
        self._instructions = instructions
        self.process.call_later(self._loop.random.random() * CHECK_SECONDS, self._guard.check)

    def read_status(self) -> Status | None:
        return self._status

    def write_status(self, status: Status) -> None:
        self._status = status

    def _check_regularly(self) -> None:
        self._guard.check()
        # While the lease is valid, a check only refreshes the status.
        instructions = self._guard.instructions
        is_urgent = instructions.guarded and instructions.deadline < self._loop.now + 2
        self.process.call_later(CHECK_SECONDS if is_urgent else 2, self._check_regularly)


class Hypervisor(FakeBackend):
    """The fake backend of one daemon process. Migrations depend on the simulated network."""

    def __init__(self, host: SimulatedHost, settings: Settings) -> None:
        super().__init__(
            host.data_dir / "fake",
            networks=configured_networks(settings),
            devices=devices.simulated_devices(settings.vm.fake_devices),
            **host.cluster.backend_options(),
        )
        self._host, self._process = host, current_process()
        self._store, self._serial = host.domains, _AtomicCalls(host)
        self._targets: dict[str, Hypervisor] = {}
        host.domains.backend = self

    def notice(self, record: DomainRecord) -> None:
        """Take over a change that the daemon has not made."""
        if self._opened:
            self._records[record.domain.uuid] = record
            self._events.put(Event(uuid=record.domain.uuid))

    async def send(self, uuid: str, layout: Any, sockets: Any, **options: Any) -> bool:
        self._targets[uuid] = migration._targets_by_socket.get(sockets.control, self)
        return await super().send(uuid, layout, sockets, **options)

    async def _start(self, uuid: str) -> None:
        if self._host.guard and self._host.guard.forbids(uuid):
            raise BlixardError(Code.FAILED_PRECONDITION, "the hook has refused a fenced guest")
        with file_errors("opening the root disk"):
            guest_path(self._require_record(uuid).domain.overlay.path).stat()
        await super()._start(uuid)

    async def _save_silently(self, record: DomainRecord) -> None:
        self._store.save(record)
        self._records[record.domain.uuid] = record

    def _inject_fault(self, operation: str, uuid: str = "") -> None:
        cluster = self._host.cluster
        if operation in _TRANSFER_STAGES:
            if not cluster.network.connects(self._process, self._targets[uuid]._process):
                raise BlixardError(Code.UNAVAILABLE, "the migration's connection was closed")
        elif operation in _NEEDS_SPACE:
            device = cluster.storage.device_of(uuid) if "/" in uuid else self._host.name
            if device in cluster.storage.full:
                error = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                raise translate_os_error(error, operation)
        super()._inject_fault(operation, uuid)

    async def _switch_over(self, record: DomainRecord, *args: Any) -> None:
        uuid = record.domain.uuid
        if self._records[uuid].state not in ACTIVE_STATES or uuid in self._host.domains.frozen:
            raise BlixardError(Code.UNAVAILABLE, "the guest's process does not respond")
        await super()._switch_over(self._records[uuid], *args)


class _AtomicCalls(KeyedQueue):
    """Keeps a kill from tearing a call apart, because libvirt would complete the call."""

    def __init__(self, host: SimulatedHost) -> None:
        super().__init__()
        self._network, self._process = host.cluster.network, current_process()

    async def run(self, key: str, work: Coroutine[Any, Any, T], **options: Any) -> T:
        if current_process() is not self._process:  # the source of a migration
            return await self._network.call(self._process, lambda: self.run(key, work))
        token = is_atomic.set(True)
        try:
            return await super().run(key, work, **options)
        finally:
            is_atomic.reset(token)
