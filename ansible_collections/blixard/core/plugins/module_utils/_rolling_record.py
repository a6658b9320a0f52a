# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""The record of a patch night, which each host keeps about itself. Pure.

The record derives from what the host and the cluster show, and not from the results of tasks. It is therefore complete
even if a run has ended in the middle of a step, and it needs no particular controller.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace

from ansible_collections.blixard.core.plugins.module_utils._rolling_model import MIGRATION_WAYS, Json
from ansible_collections.blixard.core.plugins.module_utils._rolling_steps import Situation, next_step


@dataclass(frozen=True)
class Observation:
    """The state of a host. `operations` are those of its node, or None if the cluster does not respond."""

    time: float
    boot: str
    kernel: str
    versions: dict[str, str]
    operations: list[Json] | None
    booted_at: float = 0


@dataclass(frozen=True)
class Record:
    night_started_at: float
    started_at: float
    updated_at: float
    old_kernel: str
    kernel: str
    is_open: bool = True
    """Whether the host's changes still count. The last comparison of a run closes the record."""
    boot: str = ""
    versions: dict[str, str] = field(default_factory=dict)
    operations_after_ms: int = 0
    packages: dict[str, list[str | None]] = field(default_factory=dict)
    """The old and the new version of each package that has changed. None means not installed."""
    reboot_times: list[float] = field(default_factory=list)
    reboot_seconds: float = 0
    reboot_reasons: list[str] = field(default_factory=list)
    renewed_vms: list[str] = field(default_factory=list)
    operations: dict[str, Json] = field(default_factory=dict)
    """The drains and returns by ID. The cluster keeps only recent operations."""
    migrations: dict[str, Json] = field(default_factory=dict)
    accepted: list[str] = field(default_factory=list)
    was_resumed: bool = False
    failures: list[Json] = field(default_factory=list)
    """At most one for each run, with `run_at`, `at` and `message`."""
    is_in_run: bool = False
    """Whether a run has yet to record its end on this host. A later run that finds this set knows of an interruption."""
    interruptions: list[float] = field(default_factory=list)
    """When each interrupted run has last updated the record."""
    first_run_at: float = 0
    """Identifies a run together with the runs that resume it. The following fields apply only to those runs."""
    has_failed_turn: bool = False
    pending_request: str = ""
    """The blixard_reboot_reason for which the host is about to reboot."""
    fulfilled_request: str = ""


def parse(stored: Json) -> Record:
    return Record(**{each.name: stored[each.name] for each in fields(Record) if each.name in stored})


def night_start(records: Sequence[Record], now: float, hours: float) -> float:
    """Return when the current night began. It lasts while a host is unfinished, and for `hours` after each change."""
    current = [record for record in records if record.is_open or now - record.updated_at < hours * 3600]
    return min((record.night_started_at for record in current), default=now)


def of_night(record: Record | None, night_started_at: float) -> Record | None:
    return record if record and (record.is_open or record.updated_at >= night_started_at) else None


def first_run(records: Sequence[Record], night_started_at: float, run_at: float) -> float:
    """Return the time of the run that this run resumes, or `run_at` if the earlier runs are complete."""
    unfinished = [record for record in records if of_night(record, night_started_at) and (record.is_open or record.has_failed_turn)]
    return max((record.first_run_at for record in unfinished), default=run_at)


def opened(record: Record | None, seen: Observation, night_started_at: float) -> Record:
    """Return the record in which a turn continues. Changes since the record was closed are not the role's work."""
    if record and record.is_open:
        return with_interruption(record)
    record = of_night(record, night_started_at) or Record(night_started_at, seen.time, seen.time, seen.kernel, seen.kernel)
    latest_ms = max((operation["created_at_ms"] for operation in seen.operations or ()), default=0)
    return replace(record, is_open=True, boot=seen.boot, versions=seen.versions, operations_after_ms=latest_ms)


def closed(record: Record) -> Record:
    return replace(record, is_open=False, is_in_run=False, versions={})


def with_interruption(record: Record) -> Record:
    """Return the record of an earlier run as a later run must read it."""
    return replace(record, is_in_run=False, interruptions=[*record.interruptions, record.updated_at]) if record.is_in_run else record


def with_progress(record: Record, situation: Situation, now: float) -> Record:
    """Add what only the run knows, such as why it drains the host, how long the reboot has taken, and why it has failed."""
    progress, run_at = situation.progress, situation.turn.run_at
    if record.first_run_at != situation.turn.first_run_at:
        record = replace(record, first_run_at=situation.turn.first_run_at, pending_request="", fulfilled_request="")
    # An earlier boot does not fulfil the request, because the tasks for the drained host have not run yet.
    step = next_step(situation)
    if step and step.stage in ("reboot", "defer_reboot") and not situation.options.detects_reboot_reasons:
        record = replace(record, pending_request=progress.reboot_reasons.get("reboot-reason", ""))
    is_new_failure = progress.failure and all(failure["run_at"] != run_at for failure in record.failures)
    return replace(
        record,
        accepted=sorted({*record.accepted, *situation.options.accept}),
        was_resumed=record.was_resumed or situation.host.is_resumed,
        failures=[*record.failures, {"run_at": run_at, "at": now, "message": progress.failure}] if is_new_failure else record.failures,
        has_failed_turn=bool(progress.failure) and not progress.has_passed,
        is_in_run=record.is_open and not (progress.failure or situation.has_ended("defer_reboot")),
        reboot_reasons=list(dict.fromkeys([*record.reboot_reasons, *progress.reboot_reasons.values()])),
        renewed_vms=sorted({*record.renewed_vms, *progress.renewable_vms}),
        reboot_seconds=progress.reboot_seconds or record.reboot_seconds,
    )


def updated(record: Record, seen: Observation, node: str) -> Record:
    """Add what has happened since the record was last updated."""
    if not record.is_open:
        return record
    packages = dict(record.packages)
    for name in {*record.versions, *seen.versions}:
        if record.versions.get(name) != seen.versions.get(name):
            packages[name] = [packages[name][0] if name in packages else record.versions.get(name), seen.versions.get(name)]
    listed = {operation["id"]: operation for operation in seen.operations or ()}
    own = {key: each for key, each in listed.items() if each["created_at_ms"] > record.operations_after_ms and _concerns(each, node)}
    migrations = dict(record.migrations)
    for operation in own.values():
        for step in operation["steps"]:
            key = f"{operation['id']}/{step['name']}"
            if step["way"] in MIGRATION_WAYS and step["state"] == "done" and (key not in migrations or step["operation"] in listed):
                migrations[key] = _migration(operation, step, listed.get(step["operation"]))
    has_booted = seen.boot != record.boot
    if has_booted and record.pending_request:
        record = replace(record, pending_request="", fulfilled_request=record.pending_request)
    # A container shows the uptime of its host, which did not boot.
    booted_at = seen.booted_at if seen.booted_at > record.updated_at else seen.time
    return replace(
        record,
        updated_at=max(seen.time, record.night_started_at),  # the night may have begun on a host whose clock is ahead
        kernel=seen.kernel,
        boot=seen.boot,
        reboot_times=[*record.reboot_times, booted_at] if has_booted else record.reboot_times,
        versions=seen.versions,
        packages={name: versions for name, versions in packages.items() if versions[0] != versions[1]},
        operations={**record.operations, **own},
        migrations=migrations,
    )


def _concerns(operation: Json, node: str) -> bool:
    return (operation["kind"], operation["source"]) == ("drain_node", node) or (operation["kind"], operation["target"]) == ("return_vms", node)


def _migration(operation: Json, step: Json, migration: Json | None) -> Json:
    return {
        "vm": step["name"],
        "direction": "away" if operation["kind"] == "drain_node" else "back",
        "source": (migration or operation)["source"],
        "target": (migration or step)["target"],
        "way": step["way"],
        "downtime_ms": migration["progress"]["downtime_ms"] if migration and step["way"] == "live" else None,
        "started_at_ms": (migration or operation)["created_at_ms"],
    }
