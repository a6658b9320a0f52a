"""The transitions of the leader. The real planners make each decision.

The model has one leader, which sees each renewal at once and has led for a long time. Any other
leader measures less silence, and so decides later, which the search includes.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import lru_cache

from blixard.model.ha import FencedBy, LeaseState
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import BanRenewals, ExpireLease, LiftBan
from blixard.model.replicated.handover import BeginHandover
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler.ha import expiry, failover, grace, handover
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.watch import LeaseWatch, Sighting
from tests.system.sim.ha.log import HOME, NEWEST, Log
from tests.system.sim.ha.world import TICK_SECONDS, Transition, World, powered_off
from tests.system.sim.model_check import InvariantError
from tests.system.sim.moves.cluster import VM

_TICK_MS = TICK_SECONDS * 1000
_NOW_MS = 1000 * _TICK_MS
_TIMINGS = HaTimings(cold_start_wait_ms=0, outage_grace_ms=0, cold_start_grace_ms=0)
"""Without a wait after an outage, which is the worst case for safety."""


class LeaderModel:
    """The leader, and n1's BMC.

    :param delay: returns the world in which a command is delayed, if the search still allows that.
    """

    def __init__(self, log: Log, delay: Callable[[World, int], World | None]) -> None:
        self._log = log
        self._delay = delay
        self._plan = lru_cache(maxsize=None)(self._planned)
        self.silence_max = lru_cache(maxsize=None)(self._silence_max)

    def transitions(self, world: World) -> Iterator[Transition]:
        """Yield the outcomes of each command that is due."""
        for command in self._plan(world.log, world.silence, is_powered=world.is_powered):
            name = self._log.describe(command)
            if (committed := self._log.commit(world, command)) is not None:
                yield f"the leader commits {name}", committed
            if (delayed := self._delay(world, command)) is not None:
                yield f"the leader proposes {name}, which is delayed", delayed

    def bmc_replies(self, world: World) -> Iterator[Transition]:
        """Yield the outcomes of an attempt to cut the power. See `bmc_fencing.ask_bmc`."""
        lease = self._log.states[world.log].leases.get(HOME)
        if lease is not None and lease.state is LeaseState.BANNED:
            if not world.was_cut:
                yield "the BMC cuts the power", powered_off(world)._replace(was_cut=True)
            lift = self._log.number(LiftBan(node=HOME, renewal=lease.renewal))
            yield "the BMC fails, and the ban is lifted", self._log.commit(world, lift) or world

    def _planned(self, number: int, silence: int, *, is_powered: bool) -> list[int]:
        state = self._log.states[number]
        watch = LeaseWatch(
            now_ms=_NOW_MS,
            sightings={HOME: Sighting(renewal=NEWEST, since_ms=_NOW_MS - silence * _TICK_MS)},
            quorum_ms=_NOW_MS,
            leader_since_ms=0,
        )
        commands: list[Body] = [
            *expiry.plan_expiries(state, watch, _TIMINGS),
            *failover.plan_failovers(state, watch, age_ms=1, timings=_TIMINGS),
        ]
        if state.vms[VM].node == HOME:
            commands += handover.plan_handovers(
                state, {VM: 0}, now_ms=_NOW_MS, age_ms=1, timings=_TIMINGS
            ).commands
        moves_vm = any(isinstance(command, BeginHandover | RecoverVm) for command in commands)
        if moves_vm and not self._log.has_target(number):
            raise InvariantError("the VM fails over although no other node can run it")
        for query in expiry.plan_bmc_queries(state, watch, _TIMINGS) if state.bmcs else ():
            if not is_powered:
                commands.append(
                    ExpireLease(node=query.node, renewal=query.renewal, fenced_by=FencedBy.BMC)
                )
            elif query.may_power_off and state.bmcs[HOME].may_power_off:
                commands.append(BanRenewals(node=query.node, renewal=query.renewal))
        return [self._log.number(command) for command in commands]

    def _silence_max(self, number: int) -> int:
        """Return the silence from which on the leader's decisions no longer change."""
        lease = self._log.states[number].leases.get(HOME)
        if lease is None:
            return 0
        grace_ms = max(grace.grace_ms(lease, LeaseWatch(), _TIMINGS), grace.extension_ms(lease))
        return math.ceil((lease.fenced_after_ms + _TIMINGS.margin_ms + grace_ms) / _TICK_MS)
