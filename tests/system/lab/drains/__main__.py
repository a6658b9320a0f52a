"""What has gone wrong when other systems emptied hosts, tried on a lab whose guests count.

    python -m tests.system.lab.drains                       all of it, which takes about half an
    hour python -m tests.system.lab.drains steered stuck python -m tests.system.lab.drains --list

The table comes at the end. Exit codes: 0 all is well, 1 something is wrong, 2 wrong usage. Needs
what scripts/lab needs; the hosts are removed afterwards, but for those of a lab that --lab names.
"""

from __future__ import annotations

import argparse
import signal
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from tests.system.lab.drains import by_command, by_playbook
from tests.system.lab.drains.nodes import put_right
from tests.system.lab.moves.cluster import Stand, standing


class Scenario(NamedTuple):
    """`seen`: what happened elsewhere. `tried` does it, and says what happens here instead."""

    seen: str
    tried: Callable[[Stand], str]


SCENARIOS: Mapping[str, Scenario] = {
    "steered": Scenario(
        "the run was steered from a host that it rebooted, and forgot the rest",
        by_command.steered_by_a_host_that_reboots,
    ),
    "killed": Scenario("the same, where the job was cancelled", by_playbook.runs_that_are_killed),
    "unmovable": Scenario(
        "one VM with a local disk stopped the run after hosts had been emptied",
        by_playbook.a_vm_that_cannot_move,
    ),
    "stuck": Scenario(
        "a VM failed to leave, and the host was rebooted all the same",
        by_playbook.a_vm_that_does_not_leave,
    ),
    "gone": Scenario(
        "the next host began before the last was back",
        by_playbook.a_host_that_does_not_come_back,
    ),
    "failing": Scenario(
        "hosts were left in maintenance one after the other until no room was left",
        by_playbook.a_host_that_fails,
    ),
    "full": Scenario(
        "VMs went home only at the very end, into hosts that were still full of others'",
        by_playbook.homes_in_hosts_that_are_full,
    ),
    "starting": Scenario(
        "VMs that start by themselves filled the host that had just been emptied",
        by_command.vms_that_start_by_themselves,
    ),
    "unattended": Scenario(
        "a run waited for ever for somebody to press a key", by_command.nobody_presses_a_key
    ),
    "scheduled": Scenario(
        "a scheduled playbook moved VMs back onto the host that was being emptied",
        by_playbook.a_playbook_that_runs_all_the_time,
    ),
    "whole": Scenario(
        "guests were lost, or hosts booted that had no need to",
        by_playbook.hosts_boot_under_their_guests,
    ),
}


class Outcome(NamedTuple):
    """What a scenario came to, and what is wrong: '' where nothing is."""

    said: str
    wrong: str


def main(arguments: list[str] | None = None) -> int:
    """Run the command; the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.drains", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="NAME")
    parser.add_argument("--lab", default="", help="a lab of scripts/lab that is up, and stays")
    parser.add_argument("--list", action="store_true", help="name the scenarios and exit")
    options = parser.parse_args(arguments)
    if unknown := set(options.only) - set(SCENARIOS):
        parser.error(f"there is no {', '.join(sorted(unknown))}: see --list")
    if options.list:
        for name, scenario in SCENARIOS.items():
            print(f"{name:<12}{scenario.seen}")
        return 0
    with standing("drains", options.lab) as stand:
        found = run(stand, options.only or SCENARIOS)
    print(table(found))
    return 1 if any(one.wrong for one in found.values()) else 0


def run(stand: Stand, names: Iterable[str]) -> dict[str, Outcome]:
    """Try scenarios, one after the other, whatever becomes of each."""
    found: dict[str, Outcome] = {}
    for name in names:
        begun = time.monotonic()
        try:
            put_right(stand)
            found[name] = Outcome(SCENARIOS[name].tried(stand), "")
        except Exception as error:  # whatever it is, the next one runs all the same
            found[name] = Outcome("", f"{type(error).__name__}: {error}")
        mark, seconds = "FAIL" if found[name].wrong else "ok", time.monotonic() - begun
        print(f"{mark:<5}{name:<12}{seconds:4.0f} s  {''.join(found[name])}", flush=True)
    return found


def table(found: Mapping[str, Outcome]) -> str:
    """What was seen elsewhere, beside what happens here."""
    widths = (12, 40, 40)
    rows = [("", "SEEN ELSEWHERE", "HERE")]
    for name, one in found.items():
        here = f"FAIL: {one.wrong.splitlines()[0]}" if one.wrong else one.said
        rows.append((name, SCENARIOS[name].seen, here))
    lines = list[str]()
    for row in rows:
        cells = [textwrap.wrap(text, width - 2) for text, width in zip(row, widths, strict=True)]
        for at in range(max(map(len, cells))):
            parts = [cell[at] if at < len(cell) else "" for cell in cells]
            line = "".join(f"{part:<{width}}" for part, width in zip(parts, widths, strict=True))
            lines.append(line.rstrip())
    wrong = sum(bool(one.wrong) for one in found.values())
    return "\n".join([*lines, f"{len(found)} tried, {wrong} wrong"])


if __name__ == "__main__":
    # Whoever ends the command wants its hosts gone as well.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
