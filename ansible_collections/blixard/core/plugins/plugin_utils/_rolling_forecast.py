# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Describes a planned rolling run: each host's reasons, each VM's step, and the totals. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ansible_collections.blixard.core.plugins.module_utils._rolling_model import MIGRATION_WAYS, Host, Json
from ansible_collections.blixard.core.plugins.module_utils._text import binary_size
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_report import unaccepted_updates
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_state import HostState
from ansible_collections.blixard.core.plugins.plugin_utils._rolling_text import (
    RESUMED_REASON,
    counted,
    drain_reasons,
    duration,
    held_back,
    wrapped,
)


def forecast(hosts: Sequence[Host], batches: Sequence[Sequence[str]]) -> list[str]:
    by_name, lines = {host.name: host for host in hosts}, []
    for host in (host for host in hosts if not host.is_due):
        state = "not in blixard_approved_hosts" if host.has_work else held_back(host.waiting_updates) or "nothing to do"
        lines.append(f"{host.name}: {state}")
    due = [by_name[name] for batch in batches for name in batch]
    for host in due:
        lines.append(f"{host.name}: {_reasons(host)}")
        lines += wrapped("packages", sorted(host.packages))
        lines += [f"  {held_back(host.waiting_updates)}"] if host.waiting_updates else []
        for step in _steps(host):
            lines.append(f"  {_describe_step(step)}")
            # The cluster appends a migration's warnings, such as dropped connections, to the reason for its target.
            lines += [f"    {note}" for note in step["reason"].split("; ")[1:] if step["way"] in MIGRATION_WAYS]
        lines += [f"  warning: {text}" for text in host.drain_warnings if host.drain_plan]
    if any(map(_steps, due)):
        lines += ["", "Totals for each value of blixard_return:"]
        lines += [f"  {which + ':':7} {_totals(due, which)}" for which in ("all", "pinned", "none")]
        lines += [] if _rate(due) else ["The duration is unknown, because the cluster has not measured a comparable migration."]
    return lines


def update_warnings(states: Sequence[HostState]) -> list[str]:
    """Announce that waiting updates will fail the run, and how to accept them."""
    affected = [state for state in states if unaccepted_updates(state)]
    ids = [*(each for state in affected for each in state.accept), *(each for state in affected for each in unaccepted_updates(state))]
    names, advice = ", ".join(state.host.name for state in affected), "-e blixard_accept=" + ",".join(dict.fromkeys(ids))
    return [f"The run will fail at its end, because updates are held back on {names}. If this is intended, run it with {advice}"] if affected else []


def approval_warnings(approved: Sequence[str], inventory: Collection[str]) -> list[str]:
    unknown = ", ".join(name for name in approved if name not in inventory)
    return [f"blixard_approved_hosts names hosts that are not in the inventory: {unknown}"] if unknown else []


def _reasons(host: Host) -> str:
    drains = drain_reasons(list(host.reboot_reasons.values()), host.renewable_vms)
    reasons = [*drains, *([f"{counted(len(host.packages), 'package')} to upgrade"] if host.packages else [])]
    reasons += [RESUMED_REASON] if host.is_resumed else ["unchecked after an earlier run"] if host.has_baseline else []
    text = ", ".join(reasons) or "custom upgrade tasks"
    if drains:
        return text
    if any(package.startswith("linux-image-") for package in host.packages):
        return text + "; the host is drained and rebooted for its new kernel"
    if any(package.endswith("-microcode") for package in host.packages):
        return text + "; the host is drained and rebooted for its new microcode"
    if "qemu-system-x86" in host.packages:
        return text + "; the host is drained if guests are left in an outdated QEMU"
    return text + "; the host is drained if a reboot becomes necessary"


def _describe_step(step: Json) -> str:
    if step["way"] in MIGRATION_WAYS:
        size = ": " + binary_size(step["bytes"]) if step["bytes"] else ""
        return f"{step['name']} to {step['target'] or 'a node selected at that time'}{size}"
    return f"{step['name']} {'is shut down' if step['way'] == 'shut_down' else 'stays'}: {step['reason']}"


def _totals(hosts: Sequence[Host], which: str) -> str:
    """Total the migrations, bytes and time of the run. A VM that does not return may have to migrate again."""
    migrations = [(host, step) for host in hosts for step in _steps(host) if step["way"] in MIGRATION_WAYS]
    steps, places = {step["name"]: step for _host, step in migrations}, {step["name"]: host.node for host, step in migrations}
    moved, done = [], set()
    for host in hosts:
        done.add(host.node)
        for name in [name for name, place in places.items() if place == host.node]:
            returns = which == "all" or (which == "pinned" and name in host.pinned_vms)
            moved += [name] * (1 + returns)
            target = steps[name]["target"]
            places[name] = host.node if returns else "" if target in done else target
    size, rate = sum(steps[name]["bytes"] for name in moved), _rate(hosts)
    parts = [counted(len(moved), "migration"), size and binary_size(size), size and rate and f"about {duration(size / rate)}"]
    return ", ".join(str(part) for part in parts if part)


def _rate(hosts: Sequence[Host]) -> float:
    """Return the bytes per second implied by the cluster's drain estimates, or 0 if there are none."""
    plans = [host.drain_plan for host in hosts if host.drain_plan and host.drain_plan["seconds_left"]]
    seconds = sum(plan["seconds_left"] for plan in plans)
    return float(sum(step["bytes"] for plan in plans for step in plan["steps"]) / seconds) if seconds else 0


def _steps(host: Host) -> list[Json]:
    return host.drain_plan["steps"] if host.drain_plan else []
