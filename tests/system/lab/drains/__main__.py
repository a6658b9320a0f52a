"""Reproduces drain failures that are known from other systems, on a lab with counting guests.

    python -m tests.system.lab.drains     # all scenarios, in about 30 minutes
    python -m tests.system.lab.drains coordinator stuck
    python -m tests.system.lab.drains --list

A table of results is printed at the end. Exit codes: 0 success, 1 failure, 2 usage error. Has the
requirements of scripts/lab. The hosts are removed afterwards, unless --lab is given.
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
from tests.system.lab.drains.nodes import reset_cluster
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment


class Scenario(NamedTuple):
    """A problem reported for another system, and a function that reproduces it."""

    reported_problem: str
    run: Callable[[LabEnvironment], str]


SCENARIOS: Mapping[str, Scenario] = {
    "coordinator": Scenario(
        "the run rebooted the host that controlled it, and skipped the remaining hosts",
        by_command.coordinator_reboots,
    ),
    "killed": Scenario("a cancelled run lost its progress", by_playbook.killed_runs),
    "unmovable": Scenario(
        "one VM with a local disk stopped the run after hosts had been drained",
        by_playbook.unmigratable_vm,
    ),
    "stuck": Scenario(
        "a VM failed to migrate, and its host was rebooted anyway",
        by_playbook.stuck_migration,
    ),
    "gone": Scenario(
        "the next host was drained before the previous host was back",
        by_playbook.host_does_not_return,
    ),
    "failing": Scenario(
        "failed hosts stayed in maintenance until no capacity was left",
        by_playbook.maintenance_fails,
    ),
    "full": Scenario(
        "VMs returned only at the end, to hosts that were still full",
        by_playbook.return_to_full_hosts,
    ),
    "starting": Scenario(
        "autostarted VMs filled the host that had just been drained",
        by_command.autostart_on_cordoned_host,
    ),
    "unattended": Scenario("a run waited forever for a key press", by_command.unattended_deadline),
    "scheduled": Scenario(
        "a scheduled playbook migrated VMs back to the host that was being drained",
        by_playbook.concurrent_playbook,
    ),
    "complete": Scenario(
        "guests were lost, or hosts were rebooted unnecessarily",
        by_playbook.rolling_reboot,
    ),
}


class Outcome(NamedTuple):
    """The result of a scenario. `problem` is empty if the scenario passed."""

    output: str
    problem: str


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.drains", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("only", nargs="*", metavar="NAME")
    parser.add_argument("--lab", default="", help="use and keep this running lab")
    parser.add_argument("--list", action="store_true", help="list the scenarios and exit")
    options = parser.parse_args(arguments)
    if unknown := set(options.only) - set(SCENARIOS):
        parser.error(f"there is no scenario {', '.join(sorted(unknown))}: see --list")
    if options.list:
        for name, scenario in SCENARIOS.items():
            print(f"{name:<12}{scenario.reported_problem}")
        return 0
    with lab_environment("drains", options.lab) as env:
        outcomes = run(env, options.only or SCENARIOS)
    print(table(outcomes))
    return 1 if any(outcome.problem for outcome in outcomes.values()) else 0


def run(env: LabEnvironment, names: Iterable[str]) -> dict[str, Outcome]:
    """Run scenarios in order, and continue after failures."""
    outcomes: dict[str, Outcome] = {}
    for name in names:
        started = time.monotonic()
        try:
            reset_cluster(env)
            outcomes[name] = Outcome(SCENARIOS[name].run(env), "")
        except Exception as error:  # continue with the next scenario
            outcomes[name] = Outcome("", f"{type(error).__name__}: {error}")
        mark, seconds = "FAIL" if outcomes[name].problem else "ok", time.monotonic() - started
        print(f"{mark:<5}{name:<12}{seconds:4.0f} s  {''.join(outcomes[name])}", flush=True)
    return outcomes


def table(outcomes: Mapping[str, Outcome]) -> str:
    """Format each reported problem beside Blixard's result."""
    widths = (12, 40, 40)
    rows = [("", "REPORTED ELSEWHERE", "RESULT")]
    for name, outcome in outcomes.items():
        outcome_text = (
            f"FAIL: {outcome.problem.splitlines()[0]}" if outcome.problem else outcome.output
        )
        rows.append((name, SCENARIOS[name].reported_problem, outcome_text))
    lines = list[str]()
    for row in rows:
        cells = [textwrap.wrap(text, width - 2) for text, width in zip(row, widths, strict=True)]
        for line_number in range(max(map(len, cells))):
            parts = [cell[line_number] if line_number < len(cell) else "" for cell in cells]
            line = "".join(f"{entry:<{width}}" for entry, width in zip(parts, widths, strict=True))
            lines.append(line.rstrip())
    failures = sum(bool(outcome.problem) for outcome in outcomes.values())
    return "\n".join([*lines, f"{len(outcomes)} scenarios, {failures} failed"])


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
