"""Decides when an off-site copy runs and on which node, and what its bucket keeps. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import UTC, datetime

from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.offsite import OffsiteCopy, OffsiteCopyRecord, OffsiteState
from blixard.model.recovery_point import PointVerdict
from blixard.model.schedule import Retention
from blixard.scheduler.backup.retention import BackupSummary, select_retained
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason

DAY_SECONDS = 86400
OVERDUE_MS = 6 * 3_600_000
FIRST_RETRY_MS = 60_000
RETRY_MS_MAX = 1_800_000
HEAD_START_MS = 5000
"""How much longer a node waits if another node is better suited for a run."""


def next_run_ms(record: OffsiteCopyRecord) -> int | None:
    """Return when the run after the last run is due; None while the copy is paused."""
    run, interval_ms = record.run, record.spec.every_seconds * 1000
    if record.requested_ms:
        return record.requested_ms
    if record.spec.paused:
        return None
    if run.failures:
        backoff_ms = FIRST_RETRY_MS << min(run.failures - 1, 10)
        return run.ended_ms + min(backoff_ms, RETRY_MS_MAX, interval_ms)
    was_cancelled = run.ended_ms and run.began_ms > run.succeeded_ms
    return (run.ended_ms if was_cancelled else run.succeeded_ms) + interval_ms


def start_ms_on(state: ClusterState, record: OffsiteCopyRecord, node: str) -> int | None:
    """Return when a node should ask for the next run; None if it should not ask."""
    spec, run = record.spec, record.run
    if spec.node not in {"", node}:
        return None
    if run.is_running:
        is_abandoned = run.node not in state.nodes or unreachable_reason(state, run.node)
        is_wanted = not spec.paused or record.requested_ms
        return run.began_ms if is_abandoned and is_wanted and run.node != node else None
    if (due_ms := next_run_ms(record)) is None:
        return None
    # The node of a successful run has the bucket's index. After a failure, another node may work.
    is_preferred = (run.node == node) != bool(run.failures)
    has_rivals = not spec.node and len(state.nodes) > 1 and bool(run.number)
    return due_ms + (HEAD_START_MS if has_rivals and not is_preferred else 0)


def offsite_status(
    record: OffsiteCopyRecord, now_ms: int, *, is_cluster_paused: bool = False
) -> OffsiteCopy:
    """Return an off-site copy with its status."""
    spec, run = record.spec, record.run
    next_ms = None if run.is_running or is_cluster_paused else next_run_ms(record)
    if run.is_running:
        state = OffsiteState.RUNNING
    elif next_ms is None:
        state = OffsiteState.PAUSED
    elif run.failures:
        state = OffsiteState.FAILED
    else:
        state = OffsiteState.DUE if next_ms <= now_ms else OffsiteState.WAITING
    success_due_ms = max(record.since_ms, run.succeeded_ms + spec.every_seconds * 1000)
    return OffsiteCopy(
        spec=spec,
        state=state,
        overdue=not spec.paused and now_ms >= success_due_ms + OVERDUE_MS,
        next_at_ms=next_ms or 0,
        run=run,
        revision=record.revision,
    )


def lock_until(lock_days: int, now_ms: int) -> int:
    """Return the Unix time until which a run locks the kept backups; 0 for no lock.

    Extending a lock takes requests for every pack. The time is therefore rounded up to a step of a
    seventh of the period, but at least a day, so that it stays the same for many runs.
    """
    if not lock_days:
        return 0
    step = max(1, lock_days // 7) * DAY_SECONDS
    return -(-(now_ms // 1000 + lock_days * DAY_SECONDS) // step) * step


def retained_ids(
    ids: Iterable[str],
    keep: Retention,
    now_ms: int,
    damaged: Collection[str] = (),
    exact_ms: Mapping[str, int] | None = None,
    *,
    verdicts: Mapping[str, PointVerdict] | None = None,
    versions: Mapping[str, DataVersion] | None = None,
    awaits_drill: bool = False,
) -> set[str]:
    """Return the backups of one VM, or of one cluster's state, that a bucket keeps.

    A backup's time is taken from its ID, so that nodes of all versions keep the same backups.
    An ID has only whole seconds, so `exact_ms` must have the backups that share their second.
    """
    times = exact_ms or {}
    known = {**(verdicts or {}), **dict.fromkeys(damaged, PointVerdict.DAMAGED)}
    summaries = [
        BackupSummary(
            id_,
            times.get(id_) or time_of(id_),
            known.get(id_, PointVerdict.UNCHECKED),
            (versions or {}).get(id_, UNVERSIONED),
        )
        for id_ in ids
    ]
    return set(select_retained(summaries, keep, now_ms, UTC, awaits_drill=awaits_drill))


def time_of(backup_id: str) -> int:
    """Return the start of the second in a backup's ID, as Unix time in milliseconds."""
    try:
        when = datetime.strptime(backup_id[:15], "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    except ValueError:  # Blixard did not write this name.
        return 0
    return max(0, int(when.timestamp()) * 1000)
