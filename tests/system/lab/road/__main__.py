"""Migrates a VM around three hosts while a client writes to the guest over one TCP connection.

    python -m tests.system.lab.road --moves 200

Every write that the guest has acknowledged must be present at the end. Exit codes: 0 success, 1
failure, 2 usage error. Has the requirements of scripts/lab. The hosts are removed afterwards,
unless --lab is given.
"""

from __future__ import annotations

import argparse
import math
import signal
import statistics
import sys
import time
from typing import NamedTuple

from blixard.model.operation import DataPath, OperationState
from tests.system.lab.moves.cluster import (
    NAMES,
    RELEASE,
    LabEnvironment,
    add_lab_options,
    lab_environment,
)
from tests.system.lab.moves.host import Host
from tests.system.lab.road.bridge import make_bridge
from tests.system.lab.road.emulator import unalign_guest_memory
from tests.system.lab.road.guest import NAME, PORT, check_writes, make_guest
from tests.system.lab.road.writer import Writer

MIGRATION_SECONDS = 600.0


class Report(NamedTuple):
    """The result of a run.

    :param downtimes: the downtime of each migration in seconds, as the cluster reports it.
    :param client_waits: the client's longest wait for a reply during each migration, in seconds.
    """

    writes: int
    downtimes: list[float]
    client_waits: list[float]

    def __str__(self) -> str:
        return (
            f"{len(self.downtimes)} migrations, {self.writes} writes over one connection, none "
            "lost; "
            f"downtime {_span(self.downtimes)}, the client waited {_span(self.client_waits)}"
        )


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.system.lab.road", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--moves", type=int, default=200, metavar="N")
    parser.add_argument("--lab", default="", help="use and keep this running lab of three hosts")
    parser.add_argument(
        "--minutes",
        type=float,
        default=math.inf,
        metavar="N",
        help="start no migration after that time",
    )
    add_lab_options(parser)
    options = parser.parse_args(arguments)
    report = run_migrations(
        options.moves,
        options.lab,
        minutes=options.minutes,
        release=options.release,
        data_path=options.data_path,
    )
    print(report)
    return 0


def run_migrations(
    moves: int,
    name: str = "",
    *,
    minutes: float = math.inf,
    release: str = RELEASE,
    data_path: DataPath = DataPath.NATIVE,
) -> Report:
    """Run the migrations on a new lab, or on the existing lab `name`.

    :raises AssertionError: if a migration fails or a write is lost.
    """

    def prepare(host: Host) -> None:
        make_bridge(host)
        if "bookworm" in release:
            unalign_guest_memory(host)

    with lab_environment(
        "road", name, release=release, data_path=data_path, prepare=prepare
    ) as env:
        client, address = env.client(), f"{env.first.address.rpartition('.')[0]}.200"
        make_guest(client, address)
        report = _migrate_repeatedly(env, address, moves, minutes * 60)
        client.delete_vm(NAME, force=True)
        return report


def _migrate_repeatedly(env: LabEnvironment, address: str, moves: int, seconds: float) -> Report:
    client = env.client()
    downtimes, client_waits = list[float](), list[float]()
    with Writer(address, PORT) as writer:
        writer.wait_for_writes()
        deadline = time.monotonic() + seconds
        for number in range(1, moves + 1):
            if time.monotonic() > deadline:
                break
            started, writer.longest = time.monotonic(), 0.0
            source = client.vm(NAME).node
            target = NAMES[(NAMES.index(source) + 1) % len(NAMES)]
            operation = client.migrate_vm(NAME, target)
            ended = client.wait_operation(operation.id, timeout_seconds=MIGRATION_SECONDS)
            assert ended.state is OperationState.COMPLETED, f"migration {number}: {ended.message}"
            env.check_data_path(ended)
            writer.wait_for_writes()
            downtimes.append(ended.progress.downtime_ms / 1000)
            client_waits.append(writer.longest)
            print(
                f"{number:>4} {source} to {target} ({ended.data_path and ended.data_path.path}) "
                f"in {time.monotonic() - started:4.1f} s, "
                f"downtime {downtimes[-1]:.2f} s, the client waited {writer.longest:.2f} s, "
                f"{writer.acknowledged} writes",
                flush=True,
            )
    check_writes(client, writer.acknowledged)
    return Report(writer.acknowledged, downtimes, client_waits)


def _span(seconds: list[float]) -> str:
    return f"{statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s"


if __name__ == "__main__":
    # Exit normally on SIGTERM, so that the hosts are removed.
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    sys.exit(main())
