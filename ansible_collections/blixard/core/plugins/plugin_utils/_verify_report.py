# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Combines the observations of the role verify into a report and a table."""

from __future__ import annotations

from collections import Counter

from ansible_collections.blixard.core.plugins.plugin_utils._verify_checks import REMEDIES, Context, Limits, judge
from ansible_collections.blixard.core.plugins.plugin_utils._verify_plan import result

_ORDER = ["host", "kvm", *REMEDIES]
_COLUMNS = ("status", "check", "node", "subject")
_HOST_REMEDY = "Look for the host's error in Ansible's output, and check the connection to the host."


def report(observations, plan, **limits):
    """Return the report and its table. `observations` maps each host of the play to its observations by step."""
    rows = list(plan["results"])
    for name in observations:
        if name not in plan["hosts"]:
            rows.append(result("fail", "host", name, "", "the host could not be examined", _HOST_REMEDY))
    for step in plan["steps"]:
        rows += _step_rows(step, plan["hosts"], observations, Limits(**limits))
    rows = _with_one_kvm_row(rows)
    rows.sort(key=lambda row: _ORDER.index(row["check"]))
    counts = Counter(row["status"] for row in rows)
    summary = f"{counts['pass']} passed, {counts['warn']} with a warning, {counts['fail']} failed, {counts['skip']} skipped"
    return {
        "report": {"passed": not counts["fail"], "summary": summary, "results": rows},
        "table": [*_table(_merged(rows)), "", summary],
    }


def _step_rows(step, hosts, observations, limits):
    seen = {name: observations[name][step["id"]] for name in step["hosts"] if step["id"] in observations[name]}
    for name in step["hosts"]:
        peers = [(hosts[peer], found) for peer, found in seen.items() if peer != name and "error" not in found]
        context = Context(step, hosts[name], peers, limits)
        unmet = [need for need in step["needs"] if need not in observations[name] or "error" in observations[name][need]]
        if name in seen:
            yield from judge(context, seen[name])
        elif unmet:
            yield context.row("skip", f"needs the check {unmet[0]}")
        else:
            yield context.row("fail", "the host did not complete the check", _HOST_REMEDY)


def _with_one_kvm_row(rows):
    """Fold doctor's warning about KVM, which knows the cause, into the node's row of the check kvm."""
    emulated = {row["node"] for row in rows if row["check"] == "kvm" and row["remedy"]}
    causes = {
        row["node"]: row
        for row in rows
        if (row["status"], row["check"], row["subject"]) == ("warn", "doctor", "kvm") and row["node"] in emulated
    }
    return [
        dict(row, detail=causes[row["node"]]["detail"]) if row["check"] == "kvm" and row["node"] in causes else row
        for row in rows
        if row is not causes.get(row["node"])
    ]


def _merged(rows):
    """Join the warnings and failures that differ only in their node, and give each remedy of a check once."""
    groups = {}
    for number, row in enumerate(rows):
        group = groups.setdefault((row["check"], row["remedy"] or number), {})
        key = (row["status"], row["subject"], row["detail"])
        group[key] = dict(row, node=f"{group[key]['node']},{row['node']}") if key in group else row
    for group in groups.values():
        *others, last = group.values()
        yield from (dict(row, status=row["status"].upper(), remedy="") for row in others)
        yield last


def _table(rows):
    header = {column: column.upper() for column in (*_COLUMNS, "detail")}
    shown = [header, *(dict(row, status=row["status"].upper()) if row["remedy"] else row for row in rows)]
    widths = {column: max(len(row[column]) for row in shown) for column in _COLUMNS}
    for row in shown:
        cells = "".join((row[column] or "-").ljust(widths[column] + 2) for column in _COLUMNS)
        yield cells + row["detail"]
        if row.get("remedy"):
            yield f"{' ' * len(cells)}-> {row['remedy']}"
