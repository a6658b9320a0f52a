# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Orders the hosts of a rolling drain, forecasts its migrations, and reports its results."""

from __future__ import annotations

import textwrap

from ansible_collections.blixard.core.plugins.module_utils._text import binary_size

MIGRATION_WAYS = ("live", "offline", "restart")
RESUMED_REASON = "unfinished in an earlier run"


def batches(hosts, seen, at_once=1, without_majority=False):
    """Return the batches of hosts that are out of service at the same time, in order.

    A host that an earlier run left unfinished comes first, because it is already out of service. The leader comes last,
    so that leadership changes only once. The only exception is the host that controls the run, which follows in a batch
    of its own.

    :param hosts: the hosts, each with `host`, `node`, `due`, `left` and `steers`. A host with `unchecked` was changed
        by an earlier run, and must pass its checks before another host is changed. A host with `cordoned` has failed
        them while it had its VMs, and precedes a host that was drained at that time.
    :param seen: the result of blixard_node_info.
    """
    members = {node["name"]: node["member"] or {} for node in seen["nodes"]}

    def leads(work):
        return bool(members.get(work["node"], {}).get("leads"))

    due = [work for work in hosts if work["due"]]
    due.sort(key=lambda work: (work["steers"], not work["left"], not work.get("cordoned"), not work.get("unchecked"), leads(work)))
    most_voters = at_once if without_majority else max(1, seen["can_miss"])
    found = []
    while due:
        batch, voters = [], 0
        for candidate in due:
            votes = bool(members.get(candidate["node"], {}).get("votes"))
            needs_own_batch = candidate["steers"] and due[0] is not candidate
            needs_own_batch |= bool(due[0].get("unchecked") and not candidate.get("unchecked"))
            if len(batch) < at_once and voters + votes <= most_voters and not needs_own_batch:
                batch.append(candidate)
                voters += votes
        due = [work for work in due if work not in batch]
        found.append([work["host"] for work in batch])
    return found


def forecast(hosts, order):
    """Describe a planned run: each host's reasons, each VM's step, and the totals for each VM return policy.

    :param hosts: as for `batches`, plus `why`, `packages`, `plan` (an operation or None), and `homes` (the names of the
        VMs that return to the host).
    :param order: the result of `batches`.
    """
    by_host = {work["host"]: work for work in hosts}
    lines = []
    for work in hosts:
        if work.get("unapproved"):
            lines.append("{0}: not in blixard_approved_hosts".format(work["host"]))
        elif not work["due"]:
            lines.append("{0}: nothing to do".format(work["host"]))
    plans = [by_host[host] for batch in order for host in batch]
    for work in plans:
        lines.append("{0}: {1}".format(work["host"], _reasons(work)))
        lines += _package_lines(work["packages"])
        lines += ["  " + _step(step) for step in _steps(work["plan"])]
    if any(_steps(work["plan"]) for work in plans):
        lines += ["", "Totals for each value of blixard_return:"]
        lines += ["  {0:7} {1}".format(which + ":", _totals(plans, which)) for which in ("pinned", "all", "none")]
    return "\n".join(lines)


def _package_lines(packages):
    indents = {"initial_indent": "  packages: ", "subsequent_indent": "    "}
    return textwrap.wrap(", ".join(sorted(packages)), width=100, break_on_hyphens=False, break_long_words=False, **indents)


def faults(results, hosts, accepted=()):
    """Return a message for each host that is worse than its baseline, or that could not be compared."""
    found = {}
    for host, result in zip(hosts, results):
        if "regressions" not in result:
            found[host] = "{0} cannot be compared with its baseline: {1}".format(host, result.get("msg", "no answer"))
        elif result["regressions"]:
            ids = ",".join([*accepted, *(regression["id"] for regression in result["regressions"])])
            text = "{0} has become worse after its turn: {1}. If this is intended, run the playbook with -e blixard_accept={2}"
            found[host] = text.format(host, result["msg"], ids)
    return found


def _drain_reasons(host):
    """Return the reasons for a reboot or, without any, the reason for a drain alone."""
    if host.get("why") or not host.get("outdated"):
        return list(host.get("why", ()))
    count = len(host["outdated"])
    return ["{0} guest{1} in an outdated QEMU".format(count, "" if count == 1 else "s")]


def _reasons(work):
    reasons = _drain_reasons(work)
    if work["packages"]:
        count = len(work["packages"])
        reasons.append("{0} package{1} to upgrade".format(count, "" if count == 1 else "s"))
    if work["left"]:
        reasons.append(RESUMED_REASON)
    elif work.get("unchecked"):
        reasons.append("unchecked after an earlier run")
    text = ", ".join(reasons) or "custom upgrade tasks"
    if _drain_reasons(work):
        return text
    if any(package.startswith("linux-image-") for package in work["packages"]):
        return text + "; the host is drained and rebooted for its new kernel"
    if "qemu-system-x86" in work["packages"]:
        return text + "; the host is drained if guests are left in an outdated QEMU"
    return text + "; the host is drained if a reboot becomes necessary"


def _step(step):
    if step["way"] in MIGRATION_WAYS:
        size = ": " + binary_size(step["bytes"]) if step["bytes"] else ""
        return "{0} to {1}{2}".format(step["name"], step["target"] or "a node selected at that time", size)
    text = "{0} is shut down" if step["way"] == "shut_down" else "{0} stays"
    return "{0}: {1}".format(text.format(step["name"]), step["reason"])


def _totals(plans, which):
    """Total the migrations, bytes and time of the run. A VM that does not return may have to migrate again."""
    where, sizes, moved, rate = {}, {}, [], _rate(plans)
    for work in plans:
        for step in _steps(work["plan"]):
            if step["way"] in MIGRATION_WAYS:
                where[step["name"]], sizes[step["name"]] = work["node"], step["bytes"]
    targets = {step["name"]: step["target"] for work in plans for step in _steps(work["plan"])}
    done = set()
    for work in plans:
        node = work["node"]
        leaving = [name for name, now in where.items() if now == node]
        done.add(node)
        for name in leaving:
            moved.append(name)
            target = targets[name]
            where[name] = target if target != node and target not in done else ""
            if which == "all" or (which == "pinned" and name in work["homes"]):
                moved.append(name)
                where[name] = node
    size = sum(sizes[name] for name in moved)
    text = "{0} migration{1}".format(len(moved), "" if len(moved) == 1 else "s")
    text += ", " + binary_size(size) if size else ""
    return text + (", about {0}".format(duration(size / rate)) if rate and size else "")


def _rate(plans):
    """Return the bytes per second implied by the cluster's drain estimates, or 0 if there are none."""
    known = [work["plan"] for work in plans if work["plan"] and work["plan"]["seconds_left"]]
    seconds = sum(plan["seconds_left"] for plan in known)
    return sum(step["bytes"] for plan in known for step in _steps(plan)) / seconds if seconds else 0


def _steps(plan):
    return plan["steps"] if plan else []


def duration(seconds):
    """Format a duration, such as ``41 s``, ``12 min`` or ``3 h 20 min``."""
    if seconds < 120:
        return "{0:.0f} s".format(seconds)
    minutes = round(seconds / 60)
    if minutes < 120:
        return "{0} min".format(minutes)
    return "{0} h {1} min".format(*divmod(minutes, 60))


def table(outcomes):
    """Format a finished run as a table with one row per host, followed by messages and notes.

    The first line is a summary, because some callbacks print it next to the task's name.
    """
    rows = [("HOST", "RESULT", "PACKAGES", "VMS AWAY", "REBOOT", "VMS BACK", "WHY")]
    below = []
    for outcome in outcomes:
        rows.append(
            (
                outcome["host"],
                outcome["result"],
                str(len(outcome.get("packages", ())) or "-"),
                _migrations_cell(outcome.get("drain")),
                _reboot_cell(outcome),
                _migrations_cell(outcome.get("return")),
                ", ".join(_drain_reasons(outcome)) or (RESUMED_REASON if outcome.get("resumed") else "-"),
            )
        )
        texts = [outcome["message"], *outcome.get("notes", ())]
        if outcome.get("still_outdated"):
            names = ", ".join(sorted(outcome["still_outdated"]))
            texts.append("these VMs cannot migrate, and keep their outdated QEMU until you restart them: " + names)
        below += ["{0}: {1}".format(outcome["host"], text) for text in texts if text]
    widths = [max(len(row[at]) for row in rows) for at in range(len(rows[0]))]
    lines = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]
    rebooted = sum(bool(outcome.get("rebooted")) for outcome in outcomes)
    summary = "{0} of {1} hosts rebooted".format(rebooted, len(outcomes))
    finished = sum(map(_is_only_resumed, outcomes))
    if finished:
        summary += ", and {0} resumed from an earlier run".format(finished)
    return "\n".join([summary, *lines, *below])


def _is_only_resumed(outcome):
    """Return whether this run only returned a host to service that an earlier run had drained."""
    return bool(outcome.get("resumed")) and outcome["result"] == "done" and not outcome.get("rebooted")


def _reboot_cell(outcome):
    if outcome.get("rebooted"):
        return duration(float(outcome["reboot_seconds"]))  # a string before ansible-core 2.19
    return "no longer needed" if _is_only_resumed(outcome) else "-"


def _migrations_cell(operation):
    """Summarize the migrations of a multi-VM operation, such as ``3 in 41 s``."""
    moved = sum(step["way"] in MIGRATION_WAYS and step["state"] == "done" for step in _steps(operation))
    if not moved:
        return "-"
    return "{0} in {1}".format(moved, duration((operation["since_ms"] - operation["created_at_ms"]) / 1000))
