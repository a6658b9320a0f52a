"""The membership loop: changes the Raft configuration to match the members table.

The members table is the part of the replicated state that lists each node's address and desired
role.

The loop runs on every node and keeps the node's own record up to date. Only the leader changes the
configuration. The loop wakes when the table or the leader changes, and polls while a change has to
wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

import structlog
from msgspec import UNSET, UnsetType

from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watch
from blixard.consensus.core.messages import ConfChange
from blixard.consensus.raft.membership import Membership
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body, ChangeMember
from blixard.model.replicated.members import MemberPaths, MemberRecord, MemberRole
from blixard.model.replicated.records import Outcome
from blixard.reconcile.cluster.members import (
    TransferLeadership,
    Wait,
    next_command,
    next_step,
    witness_step,
)
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve

_log = structlog.get_logger(__name__)

POLL_SECONDS = 0.5
"""The poll interval while a change waits. No event announces that a learner has caught up."""


@dataclass(frozen=True, kw_only=True)
class MemberPorts:
    """The dependencies of `MemberLoop`.

    Other nodes reach this node at `address`, or else at one of the `standby_addresses`.

    `changed_addresses` maps member IDs to new addresses. A member is included if this node has seen
    the member at an address that differs from the members table. `own_paths` returns this node's
    relay servers, and the public key by which the node is reached through them. Its result also
    lists the members that this node can reach over QUIC but not over TCP.
    """

    node: str
    address: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    membership: Membership
    changed_addresses: Callable[[], Mapping[int, str]] = dict
    own_paths: Callable[[], MemberPaths | None] = lambda: None
    standby_addresses: tuple[str, ...] = ()


class MemberLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: MemberPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._address = ports.address
        self._wakeup = asyncio.Event()
        self._logged_reason = ""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._watch_state(), self._watch_leader(), self._run()):
            self._tasks.append(spawn(work, name="members", on_failure=self._on_failure))

    def set_address(self, address: str) -> None:
        """Record this node's new address in the members table."""
        self._address = address
        self.wake()

    def wake(self) -> None:
        """Wake the loop, because the members table is out of date."""
        self._wakeup.set()

    async def close(self) -> None:
        """Stop between steps. The next leader continues."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _watch_state(self) -> None:
        async for _ in self._ports.watch(self._watched):
            self._wakeup.set()

    def _watched(self) -> tuple[object, ...]:
        state = self._ports.state()
        return state.members, state.nodes, state.cluster_id, state.level

    async def _watch_leader(self) -> None:
        async for _ in self._ports.membership.watch_status():
            self._wakeup.set()

    async def _run(self) -> None:
        unfinished = False
        while True:
            try:
                async with asyncio.timeout(POLL_SECONDS if unfinished else None):
                    await self._wakeup.wait()
            except TimeoutError:
                pass
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                unfinished = await self._reconcile()
            except BlixardError as error:
                unfinished = True
                self._log_wait_reason(error.message)

    async def _reconcile(self) -> bool:
        """Execute all steps that are possible now. Return whether a change is still waiting."""
        ports = self._ports
        own = ports.state().members.get(ports.node)
        if own is not None and own.address != self._address:
            await ports.propose(ChangeMember(name=ports.node, address=self._address))
        if own is not None and not is_too_old_to_serve(ports.state()):
            if (paths := self._own_paths()) is not UNSET and own.paths != paths:
                await ports.propose(ChangeMember(name=ports.node, paths=paths))
            if own.addresses[1:] != (standby := ports.standby_addresses):
                await ports.propose(ChangeMember(name=ports.node, standby_addresses=standby))
        if ports.changed_addresses():
            await self._report_changed_addresses()
        while ports.membership.status().is_leader:
            # A new leader may not have applied all of its predecessor's entries yet.
            await ports.read_index()
            status, state = ports.membership.status(), ports.state()
            if not status.is_leader or not state.cluster_id:
                return False
            if body := next_command(state, self._bootstrap_member(status.node)):
                outcome = await ports.propose(body)
                if outcome.code is not None:
                    self._log_wait_reason(outcome.message)
                    return True
                continue
            roles = {member.id: member.role for member in state.members.values()}
            followers = ports.membership.member_progress()
            step = witness_step(state, status, followers) or next_step(roles, status, followers)
            if step is None and own is not None and own.is_witness:
                step = Wait("no other voter can take over from the witness")
            if step is None or isinstance(step, Wait):
                self._log_wait_reason("" if step is None else step.reason)
                return step is not None
            await self._execute(step)
        return False

    async def _report_changed_addresses(self) -> None:
        """Propose the new addresses at which this node has seen other members.

        Such a member may be unable to propose its own address, if it and the leader cannot reach
        each other.
        """
        # Catch up with the log first, because the members may have updated their own addresses.
        await self._ports.read_index()
        for member_id, address in self._ports.changed_addresses().items():
            member = self._ports.state().member_by_id(member_id)
            if member is not None:
                _log.info(
                    "reporting the new address of another node", name=member.name, address=address
                )
                await self._ports.propose(ChangeMember(name=member.name, address=address))

    def _bootstrap_member(self, member_id: int) -> MemberRecord:
        return MemberRecord(
            name=self._ports.node,
            id=member_id,
            role=MemberRole.VOTER,
            address=self._address,
            paths=self._own_paths(),
        )

    def _own_paths(self) -> MemberPaths | UnsetType:
        paths = self._ports.own_paths()
        return UNSET if paths is None else paths

    async def _execute(self, step: ConfChange | TransferLeadership) -> None:
        if isinstance(step, TransferLeadership):
            _log.info("transferring leadership to a voter that can keep it", to=step.to)
            await self._ports.membership.transfer_leadership(step.to)
            return
        configuration = await self._ports.membership.change_configuration(step)
        _log.info(
            "changed the Raft configuration",
            voters=configuration.voters,
            learners=configuration.learners,
        )

    def _log_wait_reason(self, reason: str) -> None:
        """Log once why a membership change is waiting."""
        if reason and reason != self._logged_reason:
            _log.info("membership change is waiting", reason=reason)
        self._logged_reason = reason
