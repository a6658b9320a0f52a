"""The membership loop: changes the Raft configuration to match the members table.

The loop runs on every node and keeps the node's own address up to date. Only the leader changes the
configuration. The loop wakes when the table or the leader changes, and polls while a change has to
wait.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

import structlog

from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watch
from blixard.consensus.core.messages import ConfChange
from blixard.consensus.raft.membership import Membership
from blixard.model.command import PLACEMENT_LEVEL, Body, ChangeMember
from blixard.model.errors import BlixardError
from blixard.model.member import MemberRecord, MemberRole
from blixard.model.record import Outcome
from blixard.reconcile.cluster.members import HandOver, Waiting, next_command, next_step
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 0.5
"""The poll interval while a change waits. No event announces that a learner has caught up."""


@dataclass(frozen=True, kw_only=True)
class MemberPorts:
    """The dependencies of `MemberLoop`. `address` is where other nodes reach this node.

    `strays` returns, by member ID, the addresses of members that this node has seen at a different
    address than the table has.
    """

    node: str
    address: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    membership: Membership
    strays: Callable[[], Mapping[int, str]] = dict


class MemberLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: MemberPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._address = ports.address
        self._bell = asyncio.Event()
        self._said = ""
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._follow_state(), self._follow_leader(), self._run()):
            self._tasks.append(spawn(work, name="members", on_failure=self._on_failure))

    def moved(self, address: str) -> None:
        """Record this node's new address in the members table."""
        self._address = address
        self.look()

    def look(self) -> None:
        """Wake the loop, because the members table is out of date."""
        self._bell.set()

    async def close(self) -> None:
        """Stop between steps. The next leader continues."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _follow_state(self) -> None:
        async for _ in self._ports.watch(self._minded):
            self._bell.set()

    def _minded(self) -> tuple[object, ...]:
        state = self._ports.state()
        return state.members, state.nodes, state.cluster_id

    async def _follow_leader(self) -> None:
        async for _ in self._ports.membership.standings():
            self._bell.set()

    async def _run(self) -> None:
        unfinished = False
        while True:
            try:
                async with asyncio.timeout(LOOK_SECONDS if unfinished else None):
                    await self._bell.wait()
            except TimeoutError:
                pass
            self._bell.clear()  # Cleared before the work, so that no wake-up is lost.
            try:
                unfinished = await self._look()
            except BlixardError as error:
                unfinished = True
                self._say(error.message)

    async def _look(self) -> bool:
        """Execute all steps that are possible now. Return whether a change is still waiting."""
        ports = self._ports
        own = ports.state().members.get(ports.node)
        if own is not None and own.address != self._address:
            await ports.propose(ChangeMember(name=ports.node, address=self._address))
        if ports.strays():
            await self._tell_of_strays()
        while ports.membership.standing().leads:
            # A new leader may not have applied all of its predecessor's entries yet.
            await ports.read_index()
            standing, state = ports.membership.standing(), ports.state()
            if not standing.leads or not state.cluster_id:
                return False
            if body := next_command(state, self._founder(standing.node)):
                outcome = await ports.propose(body)
                if outcome.code is not None:
                    self._say(outcome.message)
                    return True
                if state.level < PLACEMENT_LEVEL <= ports.state().level:
                    _tell_of_limits(ports.state())
                continue
            roles = {member.id: member.role for member in state.members.values()}
            step = next_step(roles, standing, ports.membership.following())
            if step is None or isinstance(step, Waiting):
                self._say("" if step is None else step.reason)
                return step is not None
            await self._take(step)
        return False

    async def _tell_of_strays(self) -> None:
        """Propose other members' new addresses, as they and the leader may not reach each other."""
        await self._ports.read_index()  # They may have updated their addresses themselves.
        for number, address in self._ports.strays().items():
            member = self._ports.state().member_of(number)
            if member is not None:
                _log.info(
                    "reporting the new address of another node", name=member.name, address=address
                )
                await self._ports.propose(ChangeMember(name=member.name, address=address))

    def _founder(self, number: int) -> MemberRecord:
        return MemberRecord(
            name=self._ports.node, id=number, role=MemberRole.VOTER, address=self._address
        )

    async def _take(self, step: ConfChange | HandOver) -> None:
        if isinstance(step, HandOver):
            _log.info("transferring leadership before this node is demoted", to=step.to)
            await self._ports.membership.transfer(step.to)
            return
        configuration = await self._ports.membership.change(step)
        _log.info(
            "changed the Raft configuration",
            voters=configuration.voters,
            learners=configuration.learners,
        )

    def _say(self, reason: str) -> None:
        """Log once why a membership change is waiting."""
        if reason and reason != self._said:
            _log.info("membership change is waiting", reason=reason)
        self._said = reason


def _tell_of_limits(state: ClusterState) -> None:
    """Log the capacity limits that an upgrade has introduced."""
    rules = state.placement_rules
    _log.info(
        "node capacity is now checked: a VM that does not fit causes a warning, and is refused "
        "once a limit is set with 'blixard cluster placement'",
        memory_per_mille=rules.memory_per_mille,
        cpus_per_mille=rules.cpus_per_mille,
    )
