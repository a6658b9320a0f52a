# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Builds the report of a patch night from the hosts' records and the run's progress. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timezone

from ansible_collections.blixard.core.plugins.module_utils import _rolling_record as records
from ansible_collections.blixard.core.plugins.module_utils._rolling_model import Json
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_text import RESUMED_REASON, drain_reasons, duration, held_back, wrapped


def outcome(state: HostState, night_started_at: float, is_lost: bool, run_at: float = 0) -> Json:
    """Return a host's entry in the report."""
    host, progress = state.host, state.progress
    record = records.of_night(records.parse(state.record) if state.record else None, night_started_at)
    waiting = _waiting_updates(state)
    reasons = [*(record.reboot_reasons if record else ()), *progress.reboot_reasons.values(), *_pending_reasons(state)]
    outdated = progress.outdated_vms if "assess" in progress.stages else host.outdated_vms
    unmovable = progress.unmovable_vms if "assess" in progress.stages else host.unmovable_vms
    still_outdated = [] if progress.reboot_reasons else sorted(set(outdated) & set(unmovable))
    result = "lost" if is_lost else _result(state, has_record=record is not None)
    notes = [*progress.notes, *_absent_vms_notes(state, record)]
    return {
        "host": host.name,
        "node": host.node,
        "result": result,
        "why": list(dict.fromkeys(reasons)),
        "outdated": sorted({*(record.renewed_vms if record else ()), *outdated} - set(unmovable)),
        "still_outdated": still_outdated,
        "resumed": host.is_resumed or bool(record and record.was_resumed),
        "run_at": _timestamp(run_at) if run_at else None,
        "accepted": sorted({*(record.accepted if record else ()), *state.accept}),
        "earlier_failures": [
            {"at": _timestamp(each["at"]), "message": each["message"]} for each in (record.failures if record else ()) if each["run_at"] != run_at
        ],
        **_recorded(record),
        "waiting_updates": [{key: update[key] for key in ("name", "old", "new", "reason")} for update in waiting],
        "open": _open_items(state, record, result, still_outdated, notes),
        "notes": notes,
        "message": _message(state, result),
    }


def unfinished_outcome(state: HostState, run_at: float) -> Json:
    """Return the entry that stands in the file until the run ends, so that no earlier report passes for this run's."""
    message = "the run is in progress, was interrupted, or could not acquire the maintenance lock. The next run that ends reports the whole night"
    return dict(outcome(state, run_at, False, run_at), result="unknown", open=["unknown"], message=message)


def refused_outcome(state: HostState, night_started_at: float, run_at: float, obstacles: Sequence[str]) -> Json:
    """Return a host's entry in the report of a run whose preflight checks have failed."""
    own = [text for text in obstacles if text.startswith(f"{state.host.name}: ")]
    result = "failed" if own else "not reached"
    message = "the run changed no host, because these preflight checks failed: " + "; ".join(own or obstacles)
    entry = outcome(state, night_started_at, False, run_at)
    return dict(entry, result=result, open=[*(item for item in entry["open"] if item != entry["result"]), result], message=message)


def _recorded(record: records.Record | None) -> Json:
    operations = sorted(record.operations.values(), key=lambda operation: operation["created_at_ms"]) if record else []
    packages = sorted(record.packages.items()) if record else []
    drains, returns = ([each for each in operations if each["kind"] == kind] for kind in ("drain_node", "return_vms"))
    return {
        "started_at": record and _timestamp(record.started_at),
        "updated_at": record and _timestamp(record.updated_at),
        "packages": [name for name, _versions in packages],
        "package_versions": [{"name": name, "old": old, "new": new} for name, (old, new) in packages],
        "kernel": record and {"old": record.old_kernel, "new": record.kernel},
        "rebooted": bool(record and record.reboot_times),
        "reboots": list(map(_timestamp, record.reboot_times)) if record else [],
        "interruptions": list(map(_timestamp, record.interruptions)) if record else [],
        "reboot_seconds": record.reboot_seconds if record else 0,
        "drain": drains[-1] if drains else None,
        "drain_seconds": sum(map(_seconds, drains)),
        "return": returns[-1] if returns else None,
        "return_seconds": sum(map(_seconds, returns)),
        "migrations": sorted(record.migrations.values(), key=lambda each: each["started_at_ms"]) if record else [],
    }


def _absent_vms_notes(state: HostState, record: records.Record | None) -> list[str]:
    """Name the VMs that the night's drains have moved from a node that an operator's cordon keeps out of service."""
    migrations = sorted(record.migrations.values(), key=lambda each: each["started_at_ms"]) if record and state.node.has_operator_cordon else []
    last_directions = {each["vm"]: each["direction"] for each in migrations}
    names = ", ".join(sorted(vm for vm, direction in last_directions.items() if direction == "away"))
    return [f"these VMs stay on other nodes: {names}. To return them, run 'blixard node return {state.host.node} --uncordon --all'"] if names else []


def _timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, timezone.utc).isoformat(timespec="seconds")


def _seconds(operation: Json) -> float:
    return float(operation["since_ms"] - operation["created_at_ms"]) / 1000


def _waiting_updates(state: HostState) -> list[Json]:
    return state.progress.waiting_updates if "finish" in state.progress.stages else state.host.waiting_updates


def _pending_reasons(state: HostState) -> list[str]:
    """Return why the host still needs a reboot."""
    progress = state.progress
    if "reboot" in progress.stages or "finish" in progress.stages:
        return progress.remaining_reasons
    return list((progress.reboot_reasons or state.host.reboot_reasons).values())


def _result(state: HostState, has_record: bool) -> str:
    host, progress = state.host, state.progress
    if progress.failure and (progress.has_late_fault or not progress.faults_of_others):
        return "failed"
    if "defer_reboot" in progress.stages:
        return "reboots"
    if not progress.has_passed and host.has_work:
        return "stopped" if progress.failure else "not reached" if host.is_approved else "not approved"
    if _waiting_updates(state) or progress.remaining_reasons:
        return "incomplete"
    return "done" if progress.has_passed or has_record else "nothing to do"


def unaccepted_updates(state: HostState) -> list[str]:
    """Return the IDs of the waiting updates that fail the run. Phasing ends unaided, and Blixard has its own playbook."""
    ids = [f"update/{update['name']}" for update in _waiting_updates(state) if update["cause"] != "phased" and update["name"] != "blixard"]
    return [each for each in ids if each not in state.accept]


def fails_run(state: HostState) -> bool:
    progress = state.progress
    is_unfinished = state.host.has_work and not progress.has_passed
    return bool(progress.failure or is_unfinished or progress.remaining_reasons or unaccepted_updates(state))


def _open_items(state: HostState, record: records.Record | None, result: str, still_outdated: list[str], notes: list[str]) -> list[str]:
    host, node = state.host, state.node
    items = [held_back(_waiting_updates(state))]
    if host.packages and not {"upgrade", "drained_upgrade", "release"} & set(state.progress.stages):
        # dpkg shows the new version of a package even if its configuration has failed.
        has_failed = state.progress.failed_stage in ("upgrade", "drained_upgrade", "release")
        changed = set(host.packages) & set(record.packages if record and has_failed else ())
        groups = {"possibly not fully installed": changed, "not upgraded": set(host.packages) - changed}
        items += [f"{title}: {', '.join(sorted(names))}" for title, names in groups.items() if names]
    items += [f"needs a reboot: {reason}" for reason in _pending_reasons(state)]
    if still_outdated:
        items.append("these VMs cannot migrate, and keep their outdated QEMU until you restart them: " + ", ".join(still_outdated))
    if node.has_operator_cordon:
        items.append(f"an operator's cordon stands ({node.reason or 'no reason was given'})")
    items += notes
    return list(filter(None, items)) + ([result] if result in ("failed", "stopped", "lost", "not reached", "not approved") else [])


def _message(state: HostState, result: str) -> str:
    progress = state.progress
    if result == "lost":
        return "the host became unreachable. Bring it back, and run the playbook again"
    if progress.stays_down:
        return f"{progress.failure}. Repair the host, and run the playbook again"
    if progress.failure:
        return f"{progress.failure.rstrip('.')}. {_scheduling_state(state)}"
    if result == "not approved":
        return "the host needs maintenance, but the approved plan omits it. Make a new plan"
    if result == "reboots":
        return (
            "Ansible runs on this host, so the host reboots in a minute if the quorum still allows it. "
            "Run the playbook again afterwards to return the host to service"
        )
    if ids := unaccepted_updates(state):
        return "updates are waiting. If this is intended, run the playbook with -e blixard_accept=" + ",".join([*state.accept, *ids])
    return "the host needs a further reboot. Run the playbook again" if progress.remaining_reasons else ""


def _scheduling_state(state: HostState) -> str:
    """No text advises an uncordon, which would erase the mark by which a run resumes."""
    if not state.host.has_guests:
        return "The host is the witness and has no VMs."
    if state.progress.has_lost_lock:
        return "The node is left as it is: run the playbook again when the lock is free"
    if state.node.has_operator_cordon:
        return "The node keeps the operator's cordon."
    if state.node.has_own_cordon:
        return "The node stays cordoned: repair the cause, and run the playbook again"
    return "The node is active again."


def lines(outcomes: Sequence[Json]) -> list[str]:
    """Format the report. The first line is a summary, because some callbacks print it next to the task's name."""
    rows = [("HOST", "RESULT", "PACKAGES", "VMS AWAY", "REBOOT", "VMS BACK", "WHY"), *map(_row, outcomes)]
    widths = [max(map(len, column)) for column in zip(*rows)]
    table = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]
    details = [line for each in outcomes if _details(each) for line in (f"{each['host']}:", *_details(each))]
    messages = [f"{each['host']}: {each['message']}" for each in outcomes if each["message"]]
    still_open = ". ".join(f"{each['host']}: {'; '.join(each['open'])}" for each in outcomes if each["open"])
    summary = f"{sum(each['rebooted'] for each in outcomes)} of {len(outcomes)} hosts rebooted"
    summary += f", as of the run at {outcomes[0]['run_at']}" if outcomes and outcomes[0]["run_at"] else ""
    return [summary, *table, *details, *messages, f"Still open: {still_open}" if still_open else "Nothing is open."]


def _row(entry: Json) -> tuple[str, ...]:
    def migrations(direction: str, seconds: float) -> str:
        count = sum(each["direction"] == direction for each in entry["migrations"])
        return f"{count} in {duration(seconds)}" if count else "-"

    # No run has timed a reboot during which it was interrupted.
    reboot = "-" if not entry["rebooted"] else duration(entry["reboot_seconds"]) if entry["reboot_seconds"] else "yes"
    why = ", ".join(drain_reasons(entry["why"], entry["outdated"])) or (RESUMED_REASON if entry["resumed"] else "-")
    away, back = migrations("away", entry["drain_seconds"]), migrations("back", entry["return_seconds"])
    return entry["host"], entry["result"], str(len(entry["packages"]) or "-"), away, reboot, back, why


def _details(entry: Json) -> list[str]:
    def describe(migration: Json) -> str:
        downtime = migration["way"] if migration["downtime_ms"] is None else f"downtime {migration['downtime_ms']} ms"
        return f"{migration['vm']} to {migration['target']} ({downtime})"

    kernel = entry["kernel"]
    packages = [f"{each['name']} {each['old'] or 'none'} -> {each['new'] or 'none'}" for each in entry["package_versions"]]
    kernels = [f"{kernel['old']} -> {kernel['new']}"] if kernel and kernel["old"] != kernel["new"] else []
    return [
        *wrapped("packages", packages),
        *wrapped("kernel", kernels),
        *wrapped("reboots", entry["reboots"]),
        *wrapped("migrations", list(map(describe, entry["migrations"]))),
        *wrapped("accepted", entry["accepted"]),
        # A command's output precedes its conclusion. The file has the whole message.
        *(f"  earlier failure at {each['at']}: {each['message'].splitlines()[-1]}" for each in entry["earlier_failures"]),
        *wrapped("interrupted after", entry["interruptions"]),
    ]
