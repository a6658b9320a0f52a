# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""A run over hosts that are emptied in turn: its order, what it will move, what it has done."""

from __future__ import annotations

from ansible_collections.blixard.core.plugins.module_utils._text import binary_size

MOVES = ("live", "offline", "restart")
LEFT_HALF_WAY = "an earlier run has left it half-way"


def turns(works, seen, at_once=1, without_majority=False):
    """Lists of hosts that are out of the cluster at the same time, in order.

    Who was left half-way by an earlier run comes first, since the cluster lacks it already; the
    node that leads comes last, so that the lead changes once. After it comes only the host that the
    run is steered from, alone.

    :param works: the hosts, each with `host`, `node`, `due`, `left` and `steers`.
    :param seen: what blixard_node_info returns.
    """
    members = {one["name"]: one["member"] or {} for one in seen["nodes"]}

    def leads(work):
        return bool(members.get(work["node"], {}).get("leads"))

    due = [one for one in works if one["due"]]
    due.sort(key=lambda one: (one["steers"], not one["left"], leads(one)))
    most_voters = at_once if without_majority else max(1, seen["can_miss"])
    found = []
    while due:
        turn, voters = [], 0
        for one in due:
            votes = bool(members.get(one["node"], {}).get("votes"))
            alone = one["steers"] and due[0] is not one
            if len(turn) < at_once and voters + votes <= most_voters and not alone:
                turn.append(one)
                voters += votes
        due = [one for one in due if one not in turn]
        found.append([one["host"] for one in turn])
    return found


def forecast(works, order):
    """What a run would do, in lines: why each host, each VM, and the sums for each choice of which
    VMs return.

    :param works: as `turns`, and `why`, `packages`, `plan` (an operation or None), and `homes`, the
        names of VMs that return to the host.
    :param order: what `turns` returns.
    """
    by_host = {one["host"]: one for one in works}
    lines = []
    for one in works:
        if not one["due"]:
            lines.append("{0}: nothing to do".format(one["host"]))
    plans = [by_host[host] for turn in order for host in turn]
    for one in plans:
        lines.append("{0}: {1}".format(one["host"], _reasons(one)))
        lines += ["  " + _step(step) for step in _steps(one["plan"])]
    if any(_steps(one["plan"]) for one in plans):
        lines += ["", "In all, by what returns to the hosts:"]
        lines += ["  {0:7} {1}".format(which + ":", _sum(plans, which)) for which in ("pinned", "all", "none")]
    return "\n".join(lines)


def _reasons(work):
    reasons = list(work["why"])
    if work["packages"]:
        count = len(work["packages"])
        reasons.append("{0} package{1} to upgrade".format(count, "" if count == 1 else "s"))
    if work["left"]:
        reasons.append(LEFT_HALF_WAY)
    text = ", ".join(reasons) or "the operator's tasks"
    return text if work["why"] else text + "; it is emptied if that makes a reboot necessary"


def _step(step):
    if step["way"] in MOVES:
        size = ": " + binary_size(step["bytes"]) if step["bytes"] else ""
        return "{0} to {1}{2}".format(step["name"], step["target"] or "where it fits then", size)
    text = "{0} is shut down" if step["way"] == "shut_down" else "{0} stays"
    return "{0}: {1}".format(text.format(step["name"]), step["reason"])


def _sum(plans, which):
    """Moves, bytes and time of the whole run. A VM that does not return may have to move again."""
    where, sizes, moved, rate = {}, {}, [], _rate(plans)
    for work in plans:
        for step in _steps(work["plan"]):
            if step["way"] in MOVES:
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
    text = "{0} move{1}".format(len(moved), "" if len(moved) == 1 else "s")
    text += ", " + binary_size(size) if size else ""
    return text + (", about {0}".format(duration(size / rate)) if rate and size else "")


def _rate(plans):
    """Bytes a second, by what the cluster expects of the single drains; 0 where it does not know."""
    known = [work["plan"] for work in plans if work["plan"] and work["plan"]["seconds_left"]]
    seconds = sum(one["seconds_left"] for one in known)
    return sum(step["bytes"] for one in known for step in _steps(one)) / seconds if seconds else 0


def _steps(plan):
    return plan["steps"] if plan else []


def duration(seconds):
    """``41 s``, ``12 min``, ``3 h 20 min``."""
    if seconds < 120:
        return "{0:.0f} s".format(seconds)
    minutes = round(seconds / 60)
    if minutes < 120:
        return "{0} min".format(minutes)
    return "{0} h {1} min".format(*divmod(minutes, 60))


def table(outcomes):
    """The hosts of a run that has ended, a line each, and what needs more words below.

    The first line stands beside a task's name in some outputs, where no table would.
    """
    rows = [("HOST", "RESULT", "PACKAGES", "VMS AWAY", "REBOOT", "VMS BACK", "WHY")]
    below = []
    for one in outcomes:
        rows.append(
            (
                one["host"],
                one["result"],
                str(len(one.get("packages", ())) or "-"),
                _moves(one.get("drain")),
                _reboot(one),
                _moves(one.get("return")),
                ", ".join(one.get("why", ())) or (LEFT_HALF_WAY if one.get("resumed") else "-"),
            )
        )
        texts = [one["message"], *one.get("notes", ())]
        below += ["{0}: {1}".format(one["host"], text) for text in texts if text]
    widths = [max(len(row[at]) for row in rows) for at in range(len(rows[0]))]
    lines = ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]
    rebooted = sum(bool(one.get("rebooted")) for one in outcomes)
    summary = "{0} of {1} hosts rebooted".format(rebooted, len(outcomes))
    finished = sum(map(_only_finished, outcomes))
    if finished:
        summary += ", and {0} finished for an earlier run".format(finished)
    return "\n".join([summary, *lines, *below])


def _only_finished(outcome):
    """Whether this run only returned a host to the cluster that an earlier run had drained."""
    return bool(outcome.get("resumed")) and outcome["result"] == "done" and not outcome.get("rebooted")


def _reboot(outcome):
    if outcome.get("rebooted"):
        return duration(outcome["reboot_seconds"])
    return "no longer due" if _only_finished(outcome) else "-"


def _moves(operation):
    """``3 in 41 s`` for an operation with several VMs."""
    moved = sum(one["way"] in MOVES and one["state"] == "done" for one in _steps(operation))
    if not moved:
        return "-"
    return "{0} in {1}".format(moved, duration((operation["since_ms"] - operation["created_at_ms"]) / 1000))
