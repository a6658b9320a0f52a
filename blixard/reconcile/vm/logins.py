"""Brings changed SSH keys and passwords into this node's guests, through their agents.

This is not a step of the VM's worker, because an agent that hangs must not delay a stop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog

from blixard.aiokit.pacing import compute
from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.cloud_init import logins
from blixard.model.errors import BlixardError, Code
from blixard.model.image import DEFAULT_USER_KEY
from blixard.model.pending_change import PASSWORD, SSH_KEYS
from blixard.model.replicated.logins import (
    DEFAULT_USER,
    Accounts,
    LoginProgress,
    ReportLogins,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import guest_setup
from blixard.state.vm.logins import after_report

_log = structlog.get_logger(__name__)

BOOT_SECONDS = 60.0
"""For this long after a start, a missing agent or user is no obstacle yet."""
CLOUD_INIT_SECONDS = 600.0
"""For this long after a start, a change waits for cloud-init, which may also never finish."""
POLL_SECONDS = 2.0
RETRY_SECONDS = 15.0
_CONCURRENT_GUESTS = 4
"""Leaves most of the node's agent sessions to users."""
_NO_PASSWORD = "*"  # noqa: S105 - matches no password, and unlike "!" does not lock SSH keys out


class LoginLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._guests: dict[str, tuple[asyncio.Task[None], asyncio.Event]] = {}
        self._slots = asyncio.Semaphore(_CONCURRENT_GUESTS)

    def start(self) -> None:
        """Start the loop."""
        self._task = spawn(self._run(), name="logins", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. The next daemon repeats an interrupted change."""
        await cancel_and_wait(self._task)
        await cancel_and_wait_all([task for task, _ in self._guests.values()])

    async def _run(self) -> None:
        ports = self._ports
        due = LocalVms(ports.node, _is_due)
        async for _ in ports.watch(lambda: (ports.state().vms,)):
            for uuid, old, new in due.refresh(ports.state()):
                if uuid not in self._guests and new is not None:
                    wakeup = asyncio.Event()
                    work = self._serve(uuid, wakeup)
                    task = spawn(work, name=f"logins of {new.name}", on_failure=self._on_failure)
                    self._guests[uuid] = task, wakeup
                elif uuid in self._guests and _inputs(old) != _inputs(new):
                    self._guests[uuid][1].set()

    async def _serve(self, uuid: str, wakeup: asyncio.Event) -> None:
        """Try for as long as the guest runs here and has a pending change."""
        ports = self._ports
        while (vm := ports.state().vms.get(uuid)) and vm.node == ports.node and _is_due(vm):
            wakeup.clear()
            try:
                delay = await self._attempt(vm)
            except BlixardError as error:
                _log.info("failed to report on a change of logins", vm=vm.name, error=str(error))
                delay = POLL_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(delay):
                    await wakeup.wait()
        del self._guests[uuid]

    async def _attempt(self, vm: VmRecord) -> float:
        """Try once, report the result, and return the seconds until the next attempt."""
        ports = self._ports
        uptime = (ports.now_ms() - vm.since_ms) / 1000
        obstacle = "no guest agent is connected"
        if vm.report.agent_connected:
            try:
                async with self._slots:
                    may_wait = uptime < CLOUD_INIT_SECONDS
                    if not (
                        may_wait and await guest_setup.is_setting_up_users(ports.backend, vm.uuid)
                    ):
                        await _apply(ports, vm)
                    return POLL_SECONDS
            except BlixardError as error:
                obstacle = error.message
                if error.code is Code.RESOURCE_EXHAUSTED:  # Other callers use all agent sessions.
                    return POLL_SECONDS
        if 0 <= uptime < BOOT_SECONDS:
            return POLL_SECONDS
        await _report(ports, vm, LoginProgress.BLOCKED, obstacle)
        return RETRY_SECONDS


def _is_due(vm: VmRecord) -> bool:
    return bool(vm.pending_logins) and vm.state is VmState.RUNNING and vm.settled


def _inputs(vm: VmRecord | None) -> object:
    """Return the values whose change calls for another attempt at once."""
    return vm and (vm.revision, vm.report.agent_connected)


async def _apply(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Change the guest, unless the VM has changed meanwhile. Each step can be repeated."""
    assert vm.logins, "the change is pending"
    backend, pending = ports.backend, vm.pending_logins
    wanted = await compute(logins.read, ports.user_data(vm))
    accounts = await guest_setup.with_image_defaults(backend, vm.uuid, vm.logins.accounts)
    image = ports.state().images.get(vm.image)
    default_user = (
        accounts.default_user
        or (image.metadata.get(DEFAULT_USER_KEY, "") if image else "")
        or wanted.accounts.default_user
    )
    if not default_user and DEFAULT_USER in accounts.users:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the name of the guest's default user is unknown: give it with the option user",
        )
    edits, known_keys = {}, (*vm.logins.applied.keys, *vm.logins.other_keys)
    if SSH_KEYS in pending:
        for name, users in _key_files(accounts, default_user).items():
            lines = [line for user in users for line in wanted.keys.get(user, ())]
            supplied = [key for key in known_keys if key.user in users]
            if lines or supplied:
                present = await backend.read_ssh_keys(vm.uuid, name)
                edits[name] = await compute(logins.plan_keys, present, lines, supplied)
    if not await _report(ports, vm, LoginProgress.BEGUN):
        return
    # Every new key works before any old one is withdrawn, so that a failure locks nobody out.
    for name, (add, _) in edits.items():
        await backend.change_ssh_keys(vm.uuid, name, add=add)
    for name, (_, remove) in edits.items():
        await backend.change_ssh_keys(vm.uuid, name, remove=remove)
    if PASSWORD in pending:
        is_hash = not wanted.password or logins.is_hash(wanted.password)
        password = wanted.password or _NO_PASSWORD
        await backend.set_password(vm.uuid, default_user, password, is_hash=is_hash)
    await _report(ports, vm, LoginProgress.APPLIED)


def _key_files(accounts: Accounts, default_user: str) -> dict[str, set[str]]:
    """Map the name of each user in the guest to the users in the user-data whose keys it gets."""
    files: dict[str, set[str]] = {}
    for user in accounts.users:
        files.setdefault(user or default_user, set()).add(user)
    if accounts.root_has_keys and DEFAULT_USER in accounts.users:
        files.setdefault("root", set()).add(DEFAULT_USER)
    return files


async def _report(
    ports: ReconcilePorts, vm: VmRecord, progress: LoginProgress, obstacle: str = ""
) -> bool:
    """Propose a report that is new. Return False if the VM has changed since `vm` was read."""
    body = ReportLogins(vm.uuid, vm.revision, progress, obstacle)
    current = ports.state().vms.get(vm.uuid)
    if current is None or current.revision != vm.revision or not current.logins:
        return False
    if after_report(current.logins, body, 0) == current.logins:
        return True
    return (await ports.propose(body)).code is None
