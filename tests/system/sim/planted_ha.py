"""Bugs in high availability, each planted by removing one rule. The model check must find all."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.guard import decision
from blixard.guard.messages import Instructions
from blixard.model.ha import LeaseState
from blixard.model.replicated.ha import LeaseRecord, RenewLease
from blixard.model.replicated.handover import HandoverRecord
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ha import arming as arming_plan
from blixard.reconcile.ha import guard_link, lease_loop
from blixard.reconcile.ha import handover as node_handover
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.reconcile.ha.prospect_tracker import ProspectTracker
from blixard.scheduler.ha import expiry, forecast, grace
from blixard.scheduler.ha import handover as handover_plan
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.placement import filters
from blixard.state.ha import arming, failover, leases, requirements
from blixard.state.placement import capacity
from blixard.state.pools import power_fencing
from blixard.state.vm import handover
from tests.system.sim.ha.daemon import DaemonModel
from tests.system.sim.ha.search import HaSearch
from tests.system.sim.ha.world import Event, Storage
from tests.system.sim.planted_model import ModelDefect


@dataclass(frozen=True)
class HaDefect(ModelDefect):
    """A planted bug, and the events that expose it. A partition needs no event."""

    events: tuple[Event, ...] = ()
    has_watchdog: bool = True
    storage: Storage = Storage.REPLICAS
    has_lost_storage: bool = False
    breaks_liveness: bool = False

    def find(self) -> str:
        """Keep the forecasts of the planted rule apart from those of the real rule."""
        forecast.clear()
        try:
            return super().find()
        finally:
            forecast.clear()

    def model_check(self) -> HaSearch:
        return HaSearch(
            len(self.events),
            self.events,
            has_watchdog=self.has_watchdog,
            storage=self.storage,
            has_lost_storage=self.has_lost_storage,
        )


def _returning(value: object) -> Callable[..., object]:
    return lambda *_arguments, **_options: value


def _wait_without(part: str) -> Callable[[LeaseRecord, HaTimings], int]:
    def wait_ms(lease: LeaseRecord, timings: HaTimings) -> int:
        parts = {
            "lease": lease.lease_ms,
            "watchdog": lease.watchdog_ms,
            "margin": timings.margin_ms,
        }
        return sum(parts.values()) - parts[part]

    return wait_ms


def _renew_but_stay_expired(lease: LeaseRecord) -> LeaseRecord:
    is_expired = lease.state is LeaseState.EXPIRED
    return replace(_renewed(lease), state=lease.state) if is_expired else _renewed(lease)


async def _count_from_reply(self: LeaseLoop, renewal: RenewLease, deadline: float) -> None:
    await _renew(self, renewal, self.guard.clock() + self._ports.lease_seconds)


async def _regain_without_log(self: LeaseLoop, renewal: RenewLease, deadline: float) -> None:
    await _renew(self, renewal, deadline)
    instructions = self.guard.instructions
    self._instruct(instructions._replace(deadline=max(deadline, instructions.deadline)))


async def _unlist_first(self: LeaseLoop, uuids: frozenset[str]) -> None:
    instructions = self.guard.instructions
    self._instruct(instructions._replace(guarded=instructions.guarded - uuids))
    await _disarm(self, uuids)


async def _extend_first(self: LeaseLoop, deadline: float) -> None:
    self._instruct(self.guard.instructions._replace(deadline=deadline))
    await _announce(self, deadline)


def _all_eligible_vms(self: ProspectTracker) -> arming_plan.Verdicts:
    state, now_ms = self._ports.state(), self._ports.now_ms()
    vms = state.vms_on(self._ports.node)
    eligible = (vm.uuid for vm in vms if not requirements.arming_blocker(state, vm, now_ms))
    return arming_plan.Verdicts(viable=frozenset(eligible))


def _only_lost(instructions: Instructions, now: float) -> frozenset[str]:
    return instructions.lost


def _keep_instructions(instructions: Instructions, *_arguments: Any) -> Instructions:
    return instructions


def _start_despite_handover(self: LeaseLoop, vm: VmRecord) -> str:
    return _start_blocker(self, replace(vm, handover=UNSET))


def _any_handover(vm: VmRecord, handover_id: int) -> HandoverRecord:
    return _require_handover(vm, vm.handover.id if vm.handover else handover_id)


def _exited_once_killed(uuid: str, instructions: Instructions, status: Any) -> bool:
    return node_handover.has_exited(
        uuid, instructions, status and status._replace(alive=frozenset())
    )


_start_blocker, _require_handover = LeaseLoop.start_blocker, handover.require_handover
_renewed, _renew, _disarm = leases.renewed, LeaseLoop._renew, LeaseLoop._disarm
_announce = LeaseLoop._announce
_ALLOW = _returning(None)

HA_DEFECTS = (
    # The leader.
    *(
        HaDefect(
            f"expiry_ignores_the_{part}",
            ((expiry, "fencing_wait_ms", _wait_without(part)),),
            events=(Event.GUARD_HANG,),
        )
        for part in ("lease", "watchdog", "margin")
    ),
    HaDefect(
        "expiry_without_a_watchdog",
        ((LeaseRecord, "fences_itself", property(lambda lease: lease.guard)),),
        events=(Event.GUARD_HANG,),
        has_watchdog=False,
    ),
    # The rules of the state.
    HaDefect("renewal_keeps_the_expiry", ((leases, "renewed", _renew_but_stay_expired),)),
    HaDefect(
        "expiry_after_a_renewal", ((leases, "check_newest_renewal", _ALLOW),), events=(Event.DELAY,)
    ),
    HaDefect(
        "failover_after_a_renewal", ((failover, "check_expired", _ALLOW),), events=(Event.DELAY,)
    ),
    HaDefect(
        "failover_of_a_disarmed_vm",
        ((failover, "check_armed", _ALLOW),),
        events=(Event.DELAY, Event.GUARD_STOP),
    ),
    HaDefect(
        "failover_in_a_disarmed_cluster",
        ((failover, "check_enabled", _ALLOW),),
        events=(Event.DELAY, Event.SWITCH),
    ),
    HaDefect(
        "failover_to_an_old_replica",
        ((failover, "check_max_loss", _ALLOW),),
        events=(Event.DELAY, Event.REPLICA_LAG),
    ),
    HaDefect(
        "arming_after_a_disarming",
        ((arming, "check_turn", _ALLOW),),
        events=(Event.DELAY, Event.REPLICA_LAG, Event.REPLICA_LAG),
    ),
    HaDefect(
        "renewal_ends_a_shutdown",
        ((leases, "check_not_from_before_shutdown", _ALLOW),),
        events=(Event.DELAY, Event.SHUTDOWN),
    ),
    HaDefect(
        "release_leaves_vms_armed",
        ((arming, "_disarmed", lambda state, vms: state),),
        events=(Event.DAEMON_STOP,),
    ),
    # The daemon.
    HaDefect("lease_counted_from_the_reply", ((LeaseLoop, "_renew", _count_from_reply),)),
    HaDefect("lease_regained_without_the_log", ((LeaseLoop, "_renew", _regain_without_log),)),
    HaDefect("thaw_after_a_failover", ((lease_loop, "with_lost_guests", _keep_instructions),)),
    HaDefect(
        "arming_before_the_guard_knows",
        ((guard_link, "is_acknowledged", _returning(value=True)),),
        events=(Event.GUARD_HANG,),
    ),
    HaDefect(
        "unlisting_before_the_disarming",
        ((LeaseLoop, "_disarm", _unlist_first),),
        events=(Event.GUARD_STOP,),
    ),
    HaDefect(
        "start_without_a_lease",
        ((LeaseLoop, "start_blocker", _returning("")),),
        events=(Event.POWER_LOSS,),
    ),
    HaDefect(
        "shutdown_outlasts_its_grace",
        ((lease_loop, "SHUTDOWN_LEASES", 25),),
        events=(Event.SHUTDOWN,),
    ),
    HaDefect(
        "shutdown_extends_the_lease_without_a_commit",
        ((LeaseLoop, "_announce", _extend_first),),
        events=(Event.SHUTDOWN,),
    ),
    *(
        HaDefect(
            f"{event.name.lower()}_cuts_a_shutdown_short",
            ((grace, "extension_ms", _returning(0)),),
            events=(Event.SHUTDOWN, event),
        )
        for event in (Event.END_WAIT, Event.OUTAGE)
    ),
    # Unhealthy hosts.
    HaDefect(
        "failover_to_an_unhealthy_node",
        ((filters, "unhealthy_reason", _returning("")),),
        events=(Event.TARGET_HEALTH,),
    ),
    HaDefect(
        "handover_without_capacity",
        ((capacity, "compute_blocker", _returning("")),),
        events=(Event.TARGET_CAPACITY,),
        has_lost_storage=True,
    ),
    HaDefect(
        "handover_without_a_confirmation",
        ((handover, "HandoverRecord", partial(HandoverRecord, is_fenced=True)),),
        has_lost_storage=True,
    ),
    HaDefect(
        "confirmation_before_the_guard_knows",
        ((node_handover, "is_acknowledged", _returning(value=True)),),
        has_lost_storage=True,
    ),
    HaDefect(
        "confirmation_before_the_exit",
        ((lease_loop, "has_exited", _exited_once_killed),),
        events=(Event.SLOW_EXIT,),
        storage=Storage.SHARED,
        has_lost_storage=True,
    ),
    HaDefect(
        "start_during_a_handover",
        ((LeaseLoop, "start_blocker", _start_despite_handover),),
        events=(Event.POWER_LOSS,),
        has_lost_storage=True,
    ),
    HaDefect(
        "failover_after_a_cancelled_handover",
        ((handover, "without_handover", lambda vm: replace(vm, handover=UNSET)),),
        events=(Event.DELAY, Event.TARGET_HEALTH),
        has_lost_storage=True,
    ),
    HaDefect(
        "confirmation_of_an_earlier_handover",
        ((handover, "require_handover", _any_handover),),
        events=(Event.DELAY, Event.TARGET_HEALTH, Event.TARGET_HEALTH),
        has_lost_storage=True,
    ),
    HaDefect(
        "armed_without_a_target",
        ((ProspectTracker, "verdicts", _all_eligible_vms),),
        events=(Event.TARGET_CAPACITY,),
        breaks_liveness=True,
    ),
    # Power fencing.
    HaDefect(
        "san_failover_without_a_power_off",
        ((power_fencing, "awaits_power_off", _returning(value=False)),),
        storage=Storage.SAN,
    ),
    HaDefect(
        "san_failover_after_a_handover",
        (
            (failover, "check_powered_off", _ALLOW),
            (handover_plan, "_power_fencing_blocker", _returning("")),
        ),
        storage=Storage.SAN,
        has_lost_storage=True,
    ),
    HaDefect(
        "power_off_confirmed_after_a_boot",
        ((leases, "check_newest_renewal", _ALLOW),),
        events=(Event.DELAY,),
        storage=Storage.SAN,
    ),
    # The guard and libvirt's hook.
    HaDefect("guard_does_not_freeze", ((decision, "forbidden_guests", _only_lost),)),
    HaDefect(
        "watchdog_fed_beside_a_guest",
        ((decision, "may_feed", _returning(value=True)),),
        events=(Event.FREEZE_FAILURE,),
    ),
    HaDefect(
        "shared_guest_is_only_frozen",
        ((decision, "guests_to_kill", lambda instructions, _: instructions.lost),),
        storage=Storage.SHARED,
    ),
    HaDefect(
        "watchdog_fed_before_a_shared_guest_exits",
        ((decision, "unfenced_guests", lambda _instructions, running, _killed: running),),
        events=(Event.SLOW_EXIT,),
        storage=Storage.SHARED,
    ),
    HaDefect(
        "hook_ignores_the_lease",
        ((DaemonModel, "hook_allows", _returning(value=True)),),
        events=(Event.GUEST_EXIT,),
    ),
)
