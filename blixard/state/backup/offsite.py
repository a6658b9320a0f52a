"""Rules for off-site copies and their runs, and their audit descriptions."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import asdict, replace

from blixard.model import offsite as o
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.schedule import MESSAGE_MAX
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import OFFSITE_OPERATIONS_LEVEL

RuleResult = tuple[ClusterState, str]


def put(state: ClusterState, command: c.Command, body: o.PutOffsiteCopy) -> RuleResult:
    """Store an off-site copy, and request a run unless the copy is paused."""
    old = state.offsite_copies.get(body.spec.name)
    if (0 if old is None else old.revision) != body.expect_revision:
        raise Refused(Code.CONFLICT, "the off-site copy was changed concurrently")
    if old is None and len(state.offsite_copies) >= o.OFFSITE_COPIES_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"the limit of {o.OFFSITE_COPIES_MAX} off-site copies is reached: delete one first",
            field="spec.name",
        )
    new = o.OffsiteCopyRecord(
        spec=body.spec,
        revision=body.expect_revision + 1,
        since_ms=command.at_ms if old is None or old.spec.paused else old.since_ms,
        requested_ms=0 if body.spec.paused else command.at_ms,
        run=o.OffsiteRun() if old is None else old.run,
        author=body.author,
    )
    return _with_record(state, new)


def drop(state: ClusterState, command: c.Command, body: o.DropOffsiteCopy) -> RuleResult:
    """Remove an off-site copy."""
    _require(state, body.name)
    return replace(state, offsite_copies=state.offsite_copies.remove(body.name)), body.name


def request_run(state: ClusterState, command: c.Command, body: o.RequestOffsiteRun) -> RuleResult:
    """Make the next run due."""
    return _with_record(state, replace(_require(state, body.name), requested_ms=command.at_ms))


def begin_run(state: ClusterState, command: c.Command, body: o.BeginOffsiteRun) -> RuleResult:
    """Give a run to the first node that asks for it. The run replaces an unfinished run."""
    record = _require(state, body.name)
    if (record.revision, record.run.number + 1) != (body.expect_revision, body.number):
        raise Refused(Code.CONFLICT, f"run {body.number} is out of sequence")
    run = replace(
        record.run, number=body.number, node=command.proposer, began_ms=command.at_ms, ended_ms=0
    )
    return _with_record(state, replace(record, requested_ms=0, run=run))


def end_run(state: ClusterState, command: c.Command, body: o.EndOffsiteRun) -> RuleResult:
    """Record the result of a run."""
    record = _require(state, body.name)
    run = record.run
    if (run.number, run.node) != (body.number, command.proposer) or not run.is_running:
        raise Refused(Code.CONFLICT, f"run {body.number} is not in progress on this node")
    run = replace(run, ended_ms=command.at_ms)
    awaited, record = record.awaited, replace(record, awaited=UNSET)
    if body.result is not None:
        result = body.result if awaited is UNSET else _combined(awaited, body.result)
        run = replace(run, failures=0, message="", succeeded_ms=run.began_ms, result=result)
        # The caller that waits for the next run would otherwise be told that nothing was done.
        if record.requested_ms and state.level >= OFFSITE_OPERATIONS_LEVEL:
            record = replace(record, awaited=body.result)
    elif body.message:
        run = replace(run, failures=run.failures + 1, message=body.message[:MESSAGE_MAX])
    return _with_record(state, replace(record, run=run))


def put_audit_fields(
    before: ClusterState, command: c.Command, body: o.PutOffsiteCopy
) -> tuple[str, ...]:
    """Return the audit fields: the settings that changed."""
    old = before.offsite_copies.get(body.spec.name)
    old_values = _audit_values(o.OffsiteCopySpec(name=body.spec.name) if old is None else old.spec)
    changed = (
        f"{name}={value}"
        for name, value in _audit_values(body.spec).items()
        if value != old_values[name]
    )
    return (*(("created",) if old is None else ()), *changed)


def request_audit_fields(
    before: ClusterState, command: c.Command, body: o.RequestOffsiteRun
) -> tuple[str, ...]:
    """Mark a request for a run."""
    return ("requested",)


def end_run_audit_fields(
    before: ClusterState, command: c.Command, body: o.EndOffsiteRun
) -> tuple[str, ...]:
    """Return the audit fields: what the run did, or why it has no result."""
    if body.result is None:
        return ("failed" if body.message else "cancelled",)
    return f"copied={body.result.copied_backups}", f"deleted={body.result.deleted_backups}"


def _combined(first: o.OffsiteResult, second: o.OffsiteResult) -> o.OffsiteResult:
    return replace(
        second,
        copied_backups=first.copied_backups + second.copied_backups,
        deleted_backups=first.deleted_backups + second.deleted_backups,
        uploaded_bytes=first.uploaded_bytes + second.uploaded_bytes,
        freed_bytes=first.freed_bytes + second.freed_bytes,
    )


def _audit_values(spec: o.OffsiteCopySpec) -> dict[str, str]:
    fields = asdict(spec) | {
        f"keep_{rule}": count or 0 for rule, count in asdict(spec.keep).items()
    }
    return {name: str(value).lower() for name, value in fields.items() if name != "keep"}


def _require(state: ClusterState, name: str) -> o.OffsiteCopyRecord:
    if (record := state.offsite_copies.get(name)) is None:
        raise Refused(Code.CONFLICT, f"off-site copy {name} no longer exists")
    return record


def _with_record(state: ClusterState, record: o.OffsiteCopyRecord) -> RuleResult:
    name = record.spec.name
    return replace(state, offsite_copies=state.offsite_copies.insert(name, record)), name
