"""Bugs in the node around the Raft core, each planted by replacing a function.

Each bug lists the faults that expose it, so that a few seeds are enough to find it.
"""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from blixard.consensus.core.messages import ConfChange, ConfState, Entry, HardState, Snapshot
from blixard.consensus.core.ready import Ready
from blixard.consensus.raft import forwarder
from blixard.consensus.raft.applier import Applier
from blixard.consensus.raft.driver import Driver
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.proposals import Proposal, Proposals
from blixard.consensus.raft.reads import PendingReads
from blixard.consensus.storage import durable
from blixard.consensus.storage.log import Log, WriteLocation
from blixard.consensus.storage.raft import view
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.schema.methods import Effect
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from blixard.state import apply as rules
from blixard.state import codec, results
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from tests.system.sim.nodes.options import MILLISECOND, EngineOptions, Options
from tests.system.sim.planted_core import Defect

_BUSY = Options(
    clients=6,
    think_time=10 * MILLISECOND,
    fault_interval=500 * MILLISECOND,
    drop=0.03,
    late=0.02,
    engine=EngineOptions(tick_seconds=0.02, apply_bytes=1, slice_entries=1),
)


@dataclass(frozen=True)
class NodeDefect(Defect):
    """A bug that the simulation of complete nodes must find with the given faults."""

    scenarios: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    snapshot_entries: int = 10

    @property
    def options(self) -> Options:
        """The simulation options that expose the bug."""
        weights = dict.fromkeys((*self.faults, "heal"), 1.0) if self.faults else {}
        engine = dataclasses.replace(_BUSY.engine, snapshot_entries=self.snapshot_entries)
        return dataclasses.replace(_BUSY, faults=weights, engine=engine)


# The driver.


async def _do_not_wait(self: Driver, ready: Ready, saving: object, *, early: bool) -> Ready | None:
    return ready


async def _skip_restore(self: Driver, snapshot: Snapshot) -> None:
    self._applier.position = snapshot.meta
    self._proposals.mark_restored(snapshot.meta.index, snapshot.meta.term)
    self._applier.applied.advance(snapshot.meta.index)


def _keep_old_configuration(
    self: Applier, entry: Entry, change: Callable[[ConfChange], ConfState]
) -> object:
    members = self.position.conf_state
    result = _change(self, entry, change)
    self.position = replace(self.position, conf_state=members)
    return result


def _report_as_rejected(batch: list[Proposal], reason: str) -> None:
    for proposal in batch:
        proposal.fail(BlixardError(Code.UNAVAILABLE, reason, retry_after=0.1))


def _resolve_by_index_only(self: Proposals, entry: Entry, result: object) -> None:
    for pending in self._appended.values():
        if (proposal := pending.pop(entry.index, None)) is not None:
            proposal.resolve(result)
    _applied(self, entry, result)


def _read_before_apply(self: PendingReads, index: int) -> None:
    while self._confirmed:
        for _, result in self._confirmed.popleft()[1]:
            if not result.done():
                result.set_result(index)


async def _read_locally(self: RaftEngine) -> int:
    self._require_serving()
    return self.applied_index


# The store.


def _write_unsynced(self: Log, payloads: Sequence[bytes], *, sync: bool = True) -> WriteLocation:
    return _write(self, payloads, sync=False)


def _forget_the_vote(state: HardState) -> bytes:
    return _encode_hard_state(HardState(state.term, 0, state.commit))


# The state.


def _snapshot_without(table: str) -> Callable[[codec.Snapshot], Any]:
    return lambda snapshot: _set_fields(replace(snapshot, **{table: []}))


def _create_token(**changes: Callable[[ClusterState], Any]) -> dict[type, Any]:
    """Return a command table in which CreateToken takes some fields from `changes`."""

    def create(
        state: ClusterState, command: c.Command, body: c.CreateToken
    ) -> tuple[ClusterState, str]:
        values = {name: value(state) for name, value in changes.items()}
        return row.rule(state, command, c.CreateToken(token=replace(body.token, **values)))

    row = COMMANDS[c.CreateToken]
    return {**COMMANDS, c.CreateToken: row._replace(rule=create)}


def _report_from_any_node() -> dict[type, Any]:
    row = COMMANDS[c.ReportVm]
    return {**COMMANDS, c.ReportVm: row._replace(check_proposer=lambda *_: None)}


async def _linearize_reads(self: Pipeline, call: Call) -> None:
    if call.method.effect is Effect.READ:
        await _linearize(self, call)


_change, _applied = Applier._apply_conf_change, Proposals.mark_applied
_write, _encode_hard_state = Log.write, view.encode_hard_state
_set_fields = codec._set_fields
_linearize = Pipeline._linearize

NODE_DEFECTS = (
    NodeDefect("node_acts_before_its_sync", ((Driver, "_wait_durable", _do_not_wait),)),
    NodeDefect("log_not_synced", ((Log, "write", _write_unsynced),), faults=("power_loss",)),
    NodeDefect(
        "new_files_not_synced",
        ((durable, "sync_directory_entries", lambda directory: None),),
        faults=("power_loss",),
    ),
    NodeDefect(
        "vote_not_written", ((view, "encode_hard_state", _forget_the_vote),), faults=("kill",)
    ),
    NodeDefect(
        "lost_connection_reported_as_rejection",
        ((forwarder, "_fail_batch", _report_as_rejected),),
        faults=("isolate", "cut"),
    ),
    NodeDefect(
        "result_of_another_term",
        ((Proposals, "mark_applied", _resolve_by_index_only),),
        faults=("isolate",),
        snapshot_entries=10_000,
    ),
    NodeDefect("read_without_read_index", ((RaftEngine, "read_index", _read_locally),)),
    NodeDefect(
        "read_before_it_is_applied",
        ((PendingReads, "mark_applied", _read_before_apply),),
        faults=("isolate",),
    ),
    NodeDefect(
        "snapshot_not_installed",
        ((Driver, "_install_snapshot", _skip_restore),),
        faults=("isolate",),
    ),
    NodeDefect(
        "snapshot_with_old_members",
        ((Applier, "_apply_conf_change", _keep_old_configuration),),
        faults=("member", "kill"),
    ),
    NodeDefect(
        "snapshot_without_tokens",
        ((codec, "_set_fields", _snapshot_without("tokens")),),
        faults=("kill",),
    ),
    NodeDefect(
        "snapshot_without_results",
        ((codec, "_set_fields", _snapshot_without("results")),),
        faults=("kill",),
    ),
    NodeDefect(
        "float_in_apply",
        ((rules, "COMMANDS", _create_token(created_at_ms=lambda state: state.clock_ms / 1)),),
    ),
    NodeDefect(
        "clock_in_apply",
        ((rules, "COMMANDS", _create_token(created_at_ms=lambda _: time.monotonic_ns())),),
    ),
    NodeDefect(
        "order_of_a_map_in_apply",
        ((rules, "COMMANDS", _create_token(name=lambda state: next(iter(state.nodes)))),),
    ),
    NodeDefect("report_of_another_node", ((rules, "COMMANDS", _report_from_any_node()),)),
    NodeDefect(
        "request_applied_twice",
        ((rules, "find_outcome", lambda *_: None),),
        faults=("isolate", "kill"),
    ),
    NodeDefect(
        "results_evicted_by_wall_clock",
        ((results, "_uses_state_age", lambda *_: False),),
        faults=("clock_jump",),
    ),
    NodeDefect(
        "refusal_from_an_old_state",
        ((Pipeline, "_linearize", _linearize_reads),),
        faults=("isolate",),
    ),
)
