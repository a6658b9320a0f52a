"""Transfers a new image version with each program, to a receiver that has the old version.

    python -m bench.images.delta_transfers DIRECTORY FORMAT [PROGRAM...]

Must run in its own network namespace. The loopback device is limited to 100 Mbit/s, and its counter
measures the traffic in both directions, including headers. The last output line is a JSON object.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from bench.images.range_server import serve_directory
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier
from tests.support.images.movers import MoverHost

BANDWIDTH = "100mbit"
TIMEOUT_SECONDS = 300.0
"""Timeout per program, longer than any run that terminates."""


class TcpOnlyHost(MoverHost):
    """A node that reaches peers only over loopback TCP, so that all its traffic is counted."""

    async def open_forwarded(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Refuse the fallback transport.

        :raises BlixardError: always.
        """
        raise BlixardError(Code.UNAVAILABLE, f"{peer} is reachable only over the shaped link")


class Comparison:
    """The two image versions in one format, and a scratch directory for the programs."""

    def __init__(self, directory: Path, form: str, scratch: Path) -> None:
        self.before = directory / f"before.{form}"
        self.after = directory / f"after.{form}"
        self.is_compressed = form == "compressed"
        self.scratch = scratch

    def casync(self) -> dict[str, float]:
        """Fetch from a chunk store on a web server, with the old version as the seed."""
        shared, out = self._make_directory("casync"), self.scratch / "casync.out"
        _run("casync", "make", f"--store={shared}/default.castr", shared / "new.caibx", self.after)
        with serve_directory(shared) as address:
            taken = _measure_cost(
                lambda: _run(
                    "casync", "extract", f"--store={address}/default.castr",
                    f"--seed={self.before}", f"{address}/new.caibx", out,
                )
            )  # fmt: skip
        return self._verify_and_clean_up(out, taken, shared)

    def zsync(self) -> dict[str, float]:
        """Fetch from a web server. The file is compressed there unless it is already compressed."""
        shared, out = self._make_directory("zsync"), self.scratch / "zsync.out"
        (shared / "new").symlink_to(self.after.absolute())
        options = [] if self.is_compressed else ["-z"]
        _run("zsyncmake", *options, "-o", "new.zsync", "new", cwd=shared)
        with serve_directory(shared) as address:
            taken = _measure_cost(
                lambda: _run(
                    "zsync", "-q", "-i", self.before, "-o", out, f"{address}/new.zsync",
                    cwd=self.scratch,
                )
            )  # fmt: skip
        return self._verify_and_clean_up(out, taken, shared)

    def rsync(self) -> dict[str, float]:
        """Fetch from an rsync daemon. Small blocks find more matches than the default size."""
        out = self.scratch / "rsync.out"
        _run("cp", "--sparse=always", self.before, out)
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        settings = self.scratch / "rsyncd.conf"
        settings.write_text(
            f"use chroot = no\nuid = 0\ngid = 0\n[new]\npath = {self.after.parent.absolute()}\n"
        )
        daemon = subprocess.Popen(
            ["rsync", "--daemon", "--no-detach", f"--port={port}", f"--config={settings}"]
        )
        try:
            _wait_for_port(port)
            taken = _measure_cost(
                lambda: _run(
                    "rsync", "-SI", "-z", "--zc=zstd", "-B", "4096", "--no-whole-file",
                    f"rsync://127.0.0.1:{port}/new/{self.after.name}", out,
                )
            )  # fmt: skip
        finally:
            daemon.terminate()
            daemon.wait()
        return self._verify_and_clean_up(out, taken)

    def blixard(self) -> dict[str, float]:
        """Transfer between two image movers. The receiver's store has the old version."""
        return asyncio.run(self._transfer_between_movers())

    async def _transfer_between_movers(self) -> dict[str, float]:
        known: dict[str, MoverHost] = {}
        root = self._make_directory("blixard")
        giving, fetching = (TcpOnlyHost(root, number, known) for number in (1, 2))
        try:
            for host, images in (
                (giving, [self.before, self.after]), (fetching, [self.before]),
            ):  # fmt: skip
                await host.store.open()
                for path in images:
                    with path.open("rb") as file:
                        image = await host.store.import_fd(file.fileno())
                if host is giving:
                    new = image
            order = FetchOrder(
                sha256=new.sha256,
                size_bytes=new.size_bytes,
                manifest_digest=new.manifest_digest,
                holders=(giving.peer.name,),
            )
            sent, begun = _sent_bytes(), time.perf_counter()
            last = [step async for step in fetching.mover.fetch(order)][-1]
            seconds = time.perf_counter() - begun
            print(f"from {last.sources}", file=sys.stderr)
            return {
                "mb": (_sent_bytes() - sent) / 1e6,
                "seconds": seconds,
                "reused_mb": last.reused_bytes / 1e6,
            }
        finally:
            await asyncio.gather(*(host.mover.close() for host in known.values()))
            shutil.rmtree(root)

    def _make_directory(self, name: str) -> Path:
        made = self.scratch / name
        made.mkdir()
        return made

    def _verify_and_clean_up(
        self, out: Path, cost: dict[str, float], shared: Path | None = None
    ) -> dict[str, float]:
        _run("cmp", out, self.after)
        out.unlink()
        if shared is not None:
            shutil.rmtree(shared)
        return cost


def _sent_bytes() -> int:
    """Return the bytes sent over loopback so far. /sys would show another namespace's counter."""
    lines = Path("/proc/self/net/dev").read_text().splitlines()
    (loopback,) = (line for line in lines if line.split(":")[0].strip() == "lo")
    return int(loopback.split(":")[1].split()[8])


def _measure_cost(work: Callable[[], None]) -> dict[str, float]:
    sent, begun = _sent_bytes(), time.perf_counter()
    work()
    return {"seconds": time.perf_counter() - begun, "mb": (_sent_bytes() - sent) / 1e6}


def _run(*command: str | Path, cwd: Path | None = None) -> None:
    """Run a command.

    :raises subprocess.TimeoutExpired: after TIMEOUT_SECONDS. zsync never finishes on a large image
        that is mostly zeros.
    """
    subprocess.run(
        list(map(str, command)), check=True, cwd=cwd, stdout=sys.stderr, timeout=TIMEOUT_SECONDS
    )


def _wait_for_port(port: int) -> None:
    while True:
        try:
            socket.create_connection(("127.0.0.1", port)).close()
        except ConnectionRefusedError:
            time.sleep(0.05)
        else:
            return


def main(directory: str, form: str, *programs: str) -> None:
    """Run the named programs, or all programs, in sequence."""
    _run("ip", "link", "set", "lo", "up")
    _run(*f"tc qdisc add dev lo root tbf rate {BANDWIDTH} burst 256k latency 100ms".split())
    with tempfile.TemporaryDirectory(dir=directory, prefix="race-") as scratch:
        race = Comparison(Path(directory), form, Path(scratch))
        results = {}
        ways = {way.__name__: way for way in (race.blixard, race.casync, race.zsync, race.rsync)}
        for program in programs or ways:
            try:
                results[program] = ways[program]()
            except subprocess.TimeoutExpired:
                print(f"{form}: {program} did not finish", file=sys.stderr)
                continue
            print(f"{form}: {program} {results[program]}", file=sys.stderr)
    print(json.dumps(results))


if __name__ == "__main__":
    os.umask(0o022)
    main(*sys.argv[1:])
