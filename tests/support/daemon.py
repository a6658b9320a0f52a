"""A real blixardd in a process of its own, for tests and benchmarks.

    with scratch_directory() as root:
        daemon = DaemonProcess(root)
        daemon.start()                      # returns when the daemon says READY=1
        with Client(daemon.endpoint) as client: ...
        daemon.kill()                       # kill -9
        daemon.start()                      # again on the same data
        assert daemon.stop() == 0           # SIGTERM, and its exit code

Everything blocks; in a coroutine use asyncio.to_thread. The log is JSON: `log` is its text and
`events` its lines, of all runs so far.
"""

from __future__ import annotations

import fcntl
import itertools
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.fork_server import Fork, ForkServer

ROOT = Path(__file__).parents[2]
START_SECONDS = 120.0
STOP_SECONDS = 60.0
ANY_PORT = "127.0.0.1:0"
SCRATCH_PREFIX = "bxd-"
AFTER_IMPORTS = "# after the imports\n"
"""Begins a prelude that works as well where our modules are imported already, as one that replaces
methods of classes. Such a daemon starts for a third of the cost."""

_PROGRAM = "from blixard.daemon.main import main\nmain()\n"
_OURS = ("blixard.daemon.main", "blixard.daemon.wiring", "blixard.vm.fake.backend")
_LIBRARIES = (
    *("aiohttp.web", "aioquic.asyncio", "cedarpy", "grpc.aio", "prometheus_client", "yaml"),
    *("google.protobuf.descriptor_pb2", "h2.connection", "msgspec", "rpds", "structlog"),
)
_fork_servers: list[ForkServer] = []
_starts = itertools.count()


@contextmanager
def forking() -> Iterator[None]:
    """Within it, this checkout's daemons start as forks, which is cheaper."""
    _fork_servers.extend(ForkServer(ROOT, modules) for modules in (_OURS, _OURS, _LIBRARIES))
    try:
        yield
    finally:
        while _fork_servers:
            _fork_servers.pop().close()


def _fork_server(prelude: str) -> ForkServer:
    # A prelude may replace what our modules take from each other while they are imported. The
    # other two take turns, so that members of a cluster differ in their hash seeds.
    early = prelude and not prelude.startswith(AFTER_IMPORTS)
    return _fork_servers[2 if early else next(_starts) % 2]


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """A directory with a path short enough for Unix sockets in it, removed afterwards.

    It is locked while it is in use, so that it can be told from one that a killed run left: the
    kernel lets go of the lock however this process ends.
    """
    path = Path(tempfile.mkdtemp(prefix=SCRATCH_PREFIX))
    lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY)  # not inherited by the daemons
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        path.chmod(0o711)  # as /var/lib/blixard: the hypervisor's user passes through
        yield path
    finally:
        shutil.rmtree(path)
        os.close(lock)


class DaemonFailed(AssertionError):
    """The daemon ended, or was not ready in time; the text has its log."""


class DaemonProcess:
    """One daemon with its directories below `root`; started and ended any number of times.

    :param settings: by key, over the ones for a test: the fake backend, any free port of
        127.0.0.1, JSON log. None as a value leaves a setting to the file and the defaults.
    :param config: a TOML file.
    :param prelude: Python statements that run in the daemon's process before it starts: the
        place to plant a fault.
    :param program: the directory that has the package to run, for another one than this checkout's.

    `settings`, `prelude` and `program` may be changed between two runs.
    """

    def __init__(
        self,
        root: Path,
        *,
        name: str = "n1",
        settings: Mapping[str, str | None] | None = None,
        config: Path | None = None,
        prelude: str = "",
        program: Path = ROOT,
    ) -> None:
        self.root = root
        self.name = name
        self.config = config
        self.prelude = prelude
        self.program = program
        self.data_dir = root / "data"
        self.run_dir = root / "run"
        self.log_path = root / f"{name}.log"
        self.settings: dict[str, str | None] = {
            "node.name": name,
            "node.data_dir": str(self.data_dir),
            "node.run_dir": str(self.run_dir),
            "transport.grpc.bind_address": ANY_PORT,
            "transport.http.bind_address": ANY_PORT,
            "cluster.bind_address": ANY_PORT,
            # Earlier versions have no such settings.
            "p2p.bind_address": ANY_PORT if program is ROOT else None,
            "migration.bind_address": ANY_PORT if program is ROOT else None,
            "vm.backend": "fake",
            "log.format": "json",
            **(settings or {}),
        }
        self._process: subprocess.Popen[bytes] | Fork | None = None
        self._notifications: socket.socket | None = None

    def start(self) -> None:
        """Start and wait until the daemon serves. :raises DaemonFailed: where it does not."""
        self.launch()
        self.wait_ready()

    def launch(self) -> None:
        """Start the process and return at once."""
        assert self._process is None, "the daemon runs already"
        # A new socket each time: the last run's messages must not be taken for this one's.
        path = self.root / f"{self.name}.notify"
        path.unlink(missing_ok=True)
        self._notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._notifications.bind(str(path))
        environment = {k: v for k, v in os.environ.items() if not k.startswith("BLIXARD_")}
        environment |= {"PYTHONPATH": str(self.program), "NOTIFY_SOCKET": str(path)}
        with self.log_path.open("ab") as log, Path(os.devnull).open("rb") as nothing:
            if _fork_servers and self.program is ROOT:
                server = _fork_server(self.prelude)
                files = nothing.fileno(), log.fileno(), log.fileno()
                self._process = server.run(self.command(), environment, files)
            else:
                self._process = subprocess.Popen(
                    self.command(), cwd=self.program, env=environment, stdout=log, stderr=log
                )

    def command(self) -> list[str]:
        """The command line."""
        config = [] if self.config is None else ["--config", str(self.config)]
        pairs = [f"{key}={value}" for key, value in self.settings.items() if value is not None]
        flags = [word for pair in pairs for word in ("--set", pair)]
        return [sys.executable, "-c", f"{self.prelude}\n{_PROGRAM}", *config, *flags]

    def wait_ready(self, seconds: float = START_SECONDS) -> None:
        """Wait until it serves. :raises DaemonFailed: where the process ends or time is up."""
        # Earlier versions say no more than READY=1 when they serve.
        if not self._notified(lambda told: told in ("READY=1", "READY=1\nSTATUS=serving"), seconds):
            code = self.running().poll()
            why = "was not ready in time" if code is None else f"ended with {code}"
            raise DaemonFailed(f"blixardd {why}:\n{self.log}")

    def wait_told(self, beginning: str, seconds: float = START_SECONDS) -> str:
        """Wait until the service manager is told something that begins so; the whole of it.

        :raises DaemonFailed: where the process ends or time is up.
        """
        if not (told := self._notified(lambda told: told.startswith(beginning), seconds)):
            raise DaemonFailed(f"blixardd did not say {beginning}:\n{self.log}")
        return told

    def _notified(self, wanted: Callable[[str], bool], seconds: float) -> str:
        """The message that is wanted; '' where the process or the time ended before it came."""
        assert self._notifications is not None
        deadline = time.monotonic() + seconds
        pidfd = os.pidfd_open(self.pid)
        try:
            while (left := deadline - time.monotonic()) > 0:
                ready, _, _ = select.select([self._notifications, pidfd], [], [], left)
                if self._notifications in ready:
                    if wanted(told := self._notifications.recv(4096).decode()):
                        return told
                elif ready:
                    return ""
            return ""
        finally:
            os.close(pidfd)

    def running(self) -> subprocess.Popen[bytes] | Fork:
        """The process. :raises AssertionError: where none was started."""
        assert self._process is not None, "the daemon was not started"
        return self._process

    @property
    def runs(self) -> bool:
        """Whether a process was started and not ended by `wait`, `stop` or `kill`."""
        return self._process is not None

    @property
    def pid(self) -> int:
        """The daemon's process id."""
        return self.running().pid

    def wait(self, seconds: float = STOP_SECONDS) -> int:
        """Wait for the end of the process by itself; its exit code."""
        code = self.running().wait(seconds)
        assert self._notifications is not None
        self._notifications.close()
        self._process = self._notifications = None
        return code

    def stop(self, number: signal.Signals = signal.SIGTERM, seconds: float = STOP_SECONDS) -> int:
        """Send a signal and wait for the end; the exit code."""
        self.running().send_signal(number)
        return self.wait(seconds)

    def kill(self) -> None:
        """kill -9, and wait for the end."""
        self.stop(signal.SIGKILL)

    def close(self) -> None:
        """End the process if it runs, however."""
        if self.runs:
            self.kill()

    @property
    def log(self) -> str:
        """What all runs wrote to standard output and standard error."""
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    @property
    def events(self) -> list[dict[str, Any]]:
        """The log's events, in order; lines that are not JSON are left out."""
        lines = (line for line in self.log.splitlines() if line.startswith("{"))
        return [json.loads(line) for line in lines]

    def wait_event(self, event: str, seconds: float = START_SECONDS) -> dict[str, Any]:
        """Wait until the log has an event of that text, and return the newest."""
        deadline = time.monotonic() + seconds
        while True:
            ended = self._process is None or self._process.poll() is not None
            found = [one for one in self.events if one["event"] == event]
            if found:
                return found[-1]
            if ended or time.monotonic() > deadline:
                raise DaemonFailed(f"the log has no event {event!r}:\n{self.log}")
            time.sleep(0.02)  # a regular file cannot be waited for

    @property
    def ready(self) -> dict[str, Any]:
        """The newest ``ready`` event: https, grpc, http_unix and grpc_unix say where it listens."""
        return [event for event in self.events if event["event"] == "ready"][-1]

    @property
    def endpoint(self) -> str:
        """The HTTP Unix socket, as clients name it."""
        return f"unix://{self.run_dir}/api.sock"

    @property
    def grpc_endpoint(self) -> str:
        """The gRPC Unix socket, as clients name it."""
        return f"grpc+unix://{self.run_dir}/grpc.sock"

    @property
    def https_endpoint(self) -> str:
        """The HTTPS listener of the running daemon; wants a token and `ca_file`."""
        return f"https://{self.ready['https']}"

    @property
    def grpc_tls_endpoint(self) -> str:
        """The gRPC TLS listener of the running daemon; wants a token and `ca_file`."""
        return f"grpc://{self.ready['grpc']}"

    @property
    def ca_file(self) -> str:
        """The cluster's CA certificate."""
        return str(self.data_dir / "ca.pem")
