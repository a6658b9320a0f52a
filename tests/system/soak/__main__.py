"""Drains three hosts in turn, while a client writes to each loaded guest over one TCP connection.

    python -m tests.system.soak --drains 100

No guest may be lost or run twice, and every acknowledged write must be present at the end. Exit
codes: 0 success, 1 failure, 2 usage error. Has the requirements of scripts/lab. The hosts are
removed afterwards, unless --lab is given.
"""

from __future__ import annotations

import argparse
import math
import signal
import statistics
import sys
import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import NamedTuple

from blixard.client.blocking import Client
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState, PlannedWay, StepState
from tests.system.lab.drains.guests import GuestMonitor
from tests.system.lab.moves.cluster import NAMES, LabEnvironment, lab_environment
from tests.system.lab.road.bridge import make_bridge
from tests.system.lab.road.guest import BUSY, PORT, check_writes, make_guest
from tests.system.lab.road.writer import Writer

GUESTS = 4
DRAIN_SECONDS = 600.0


class Report(NamedTuple):
    """The result of a run.

    :param seconds: the duration of each drain.
    :param client_waits: the longest wait of any client during each drain, in seconds.
    """

    migrations: int
    writes: int
    seconds: list[float]
    client_waits: list[float]

    def __str__(self) -> str:
        return (
            f"{len(self.seconds)} drains, {self.migrations} migrations, {self.writes} writes over "
            f"{GUESTS} connections, none lost; a drain took {_span(self.seconds)}, "
            f"a client waited {_span(self.client_waits)}"
        )


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.soak", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--drains", type=int, default=100, metavar="N")
    parser.add_argument("--lab", default="", help="use and keep this running lab of three hosts")
    parser.add_argument(
        "--minutes",
        type=float,
        default=math.inf,
        metavar="N",
        help="start no drain after that time",
    )
    options = parser.parse_args(arguments)
    print(soak(options.drains, options.lab, minutes=options.minutes))
    return 0


def soak(drains: int, name: str = "", *, minutes: float = math.inf) -> Report:
    """Run the drains on a new lab, or on the existing lab `name`.

    :raises AssertionError: if a drain fails, or a guest or a write is lost.
    """
    with lab_environment("soak", name, prepare=make_bridge) as env, ExitStack() as stack:
        network = env.first.address.rpartition(".")[0]
        guests = {f"soak{number}": f"{network}.{200 + number}" for number in range(1, GUESTS + 1)}
        for guest, address in guests.items():
            stack.callback(_remove, env.client(), guest)
            make_guest(env.client(), address, guest, extra_user_data=BUSY)
        return _drain_repeatedly(env, guests, drains, minutes * 60)


def _drain_repeatedly(
    env: LabEnvironment, guests: Mapping[str, str], drains: int, seconds: float
) -> Report:
    """Run the drains. `guests` maps each VM's name to its address."""
    client, migrations = env.client(), 0
    durations, client_waits = list[float](), list[float]()
    with GuestMonitor(env, guests) as monitor, ExitStack() as stack:
        writers = {
            guest: stack.enter_context(Writer(address, PORT)) for guest, address in guests.items()
        }
        deadline = time.monotonic() + seconds
        for number in range(1, drains + 1):
            if time.monotonic() > deadline:
                break
            for writer in writers.values():
                writer.wait_for_writes()
                writer.longest = 0.0
            node = NAMES[number % len(NAMES)]
            started = time.monotonic()
            migrated = _drain(client, node, number)
            durations.append(time.monotonic() - started)
            for writer in writers.values():
                writer.wait_for_writes()
            monitor.check()
            client.uncordon_node(node)
            migrations += migrated
            client_waits.append(max(writer.longest for writer in writers.values()))
            print(
                f"{number:>4} {node} drained in {durations[-1]:4.1f} s, {migrated} migrated, a "
                "client waited "
                f"{client_waits[-1]:.2f} s, {sum(item.acknowledged for item in writers.values())} "
                "writes",
                flush=True,
            )
    for guest, writer in writers.items():
        check_writes(client, writer.acknowledged, guest)
    return Report(
        migrations, sum(item.acknowledged for item in writers.values()), durations, client_waits
    )


def _drain(client: Client, node: str, number: int) -> int:
    """Drain a node, and return the number of live migrations."""
    operation = client.drain_node(node).operation
    if operation is None:  # the node had no VMs
        return 0
    ended = client.wait_operation(operation.id, timeout_seconds=DRAIN_SECONDS)
    assert ended.state is OperationState.COMPLETED, f"drain {number} of {node}: {ended.message}"
    for step in ended.steps:
        assert (step.way, step.state) == (PlannedWay.LIVE, StepState.DONE), f"{number}: {step}"
    return len(ended.steps)


def _remove(client: Client, guest: str) -> None:
    with suppress(BlixardError):  # the VM was never created
        client.delete_vm(guest, force=True)


def _span(seconds: list[float]) -> str:
    return f"{statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
