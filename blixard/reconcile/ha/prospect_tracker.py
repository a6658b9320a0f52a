"""Assesses a node's VMs again when an input has changed, without delaying the lease's renewal."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from blixard.model.ha import HaMode
from blixard.reconcile.ha.arming import Verdicts
from blixard.reconcile.ha.prospects import Prospects, assess
from blixard.reconcile.ha.renewal import LeasePorts
from blixard.reconcile.local_vms import LocalVms
from blixard.scheduler.ha.forecast import INLINE_VMS_MAX
from blixard.scheduler.ha.forecast_inputs import have_same_hosts, have_same_vms
from blixard.state.cluster import ClusterState

SECONDS_PER_VM = 0.01
"""The pause between two assessments in a thread, for each VM. A change of a host ends the pause."""


class ProspectTracker:
    """Tells the lease loop which VMs may be armed.

    :param spawn: starts a task that ends with the lease loop.
    :param on_assessed: called when a thread has finished an assessment.
    """

    def __init__(
        self,
        ports: LeasePorts,
        clock: Callable[[], float],
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        on_assessed: Callable[[], None],
    ) -> None:
        self._ports = ports
        self._clock = clock
        self._spawn = spawn
        self._on_assessed = on_assessed
        self._vms = LocalVms(ports.node, lambda vm: vm.spec.ha is HaMode.RESTART)
        self._prospects = Prospects()
        self._is_assessing = self._has_just_finished = False
        self._paused_until = -math.inf
        self._seen: ClusterState | None = None
        # What has changed since the state on which the latest assessment began.
        self._have_hosts_changed = self._have_vms_changed = True
        self._changed_local_vms: set[str] = set()

    def verdicts(self) -> Verdicts:
        """Return the verdicts for the current state, and begin an assessment if one is due."""
        state, now = self._ports.state(), self._clock()
        self._note_changes(state)
        if self._is_assessing or not self._vms.vms:
            return Verdicts(undecided=frozenset(self._vms.vms))
        is_outdated = self._have_vms_changed or not self._prospects.apply_at(
            now, self._ports.now_ms(), state.age_ms
        )
        is_due = is_outdated or self._have_hosts_changed or bool(self._changed_local_vms)
        has_just_finished, self._has_just_finished = self._has_just_finished, False
        if is_due and len(self._vms.vms) <= INLINE_VMS_MAX:
            self._prospects = self._begin(state)()
            return Verdicts(viable=self._prospects.viable)
        # A result counts once although other VMs have changed during the assessment, as they also
        # can during a proposal. Otherwise a busy cluster would never arm or disarm a VM.
        is_stale = self._have_hosts_changed or (is_outdated and not has_just_finished)
        undecided = frozenset(self._vms.vms if is_stale else self._changed_local_vms)
        if self._have_hosts_changed or (is_due and now >= self._paused_until):
            self._is_assessing = True
            self._spawn(self._run_in_thread(self._begin(state)))
        return Verdicts(viable=self._prospects.viable - undecided, undecided=undecided)

    def _note_changes(self, state: ClusterState) -> None:
        self._changed_local_vms.update(change.uuid for change in self._vms.refresh(state))
        seen, self._seen = self._seen, state
        if seen is not None and seen is not state:
            self._have_hosts_changed = self._have_hosts_changed or not have_same_hosts(seen, state)
            self._have_vms_changed = self._have_vms_changed or not have_same_vms(seen, state)

    def _begin(self, state: ClusterState) -> Callable[[], Prospects]:
        """Return the assessment of `state`, and count changes from that state on."""
        self._have_hosts_changed = self._have_vms_changed = False
        self._changed_local_vms.clear()
        return partial(
            assess,
            self._prospects,
            state,
            self._ports.node,
            now=self._clock(),
            now_ms=self._ports.now_ms(),
            lease_seconds=self._ports.lease_seconds,
            needs_voters=self._ports.needs_voters,
        )

    async def _run_in_thread(self, assessment: Callable[[], Prospects]) -> None:
        self._prospects = await asyncio.to_thread(assessment)
        self._paused_until = self._clock() + SECONDS_PER_VM * len(self._vms.vms)
        self._is_assessing, self._has_just_finished = False, True
        self._on_assessed()
