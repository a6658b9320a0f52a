"""Runs a real blixardd in a subprocess, for tests and benchmarks.

    with scratch_directory() as root:
        daemon = DaemonProcess(root)
        daemon.start()                      # returns when the daemon reports READY=1
        with Client(daemon.endpoint) as client: ...
        daemon.kill()                       # kill -9
        daemon.start()                      # restart on the same data
        assert daemon.stop() == 0           # SIGTERM; returns the exit code

All methods block; in a coroutine use asyncio.to_thread. The log is JSON and covers all runs so far:
`log` is its text and `events` its parsed lines.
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

from blixard import syscalls
from tests.support.programs.fork_server import Fork, ForkServer

ROOT = Path(__file__).parents[3]
START_SECONDS = 120.0
STOP_SECONDS = 60.0
ANY_PORT = "127.0.0.1:0"
SCRATCH_PREFIX = "bxd-"
AFTER_IMPORTS = "# after the imports\n"
"""Prefix for a prelude that also works after Blixard's modules are imported, such as one that
patches methods.

Such a daemon starts at a third of the cost.
"""

_PROGRAM = "from blixard.daemon.main import main\nmain()\n"
_BLIXARD_MODULES = (
    "blixard.daemon.main",
    "blixard.daemon.wiring",
    "blixard.hypervisor.fake.backend",
    # A daemon imports these modules on first use.
    "blixard.daemon.joining.joiner",
    "blixard.hypervisor.fake.guard",
    "pycdlib",
)
_LIBRARIES = (
    *("aiohttp.web", "aioquic.asyncio", "cedarpy", "grpc.aio", "prometheus_client", "yaml"),
    *("google.protobuf.descriptor_pb2", "msgspec", "rpds", "structlog"),
)
_fork_servers: list[ForkServer] = []
_starts = itertools.count()


@contextmanager
def use_fork_servers() -> Iterator[None]:
    """Start this checkout's daemons from fork servers within this block, which is faster."""
    _fork_servers.extend(
        ForkServer(ROOT, modules) for modules in (_BLIXARD_MODULES, _BLIXARD_MODULES, _LIBRARIES)
    )
    try:
        yield
    finally:
        while _fork_servers:
            _fork_servers.pop().close()


def _fork_server(prelude: str) -> ForkServer:
    # A prelude may patch names that Blixard's modules import from each other, so it needs the
    # server that has imported only libraries. The other two servers alternate, so that members of a
    # cluster have different hash seeds.
    early = prelude and not prelude.startswith(AFTER_IMPORTS)
    return _fork_servers[2 if early else next(_starts) % 2]


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Yield a temporary directory whose path is short enough for Unix sockets.

    The directory is locked while in use, which distinguishes it from a directory left by a killed
    run. The kernel releases the lock however this process ends.
    """
    path = Path(tempfile.mkdtemp(prefix=SCRATCH_PREFIX))
    lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY)  # not inherited by the daemons
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        path.chmod(0o711)  # like /var/lib/blixard, so that the hypervisor's user can traverse it
        yield path
    finally:
        shutil.rmtree(path)
        os.close(lock)


class DaemonFailed(AssertionError):
    """The daemon exited or was not ready in time. The message includes its log."""


class DaemonProcess:
    """One daemon with its directories under `root`, which can be restarted any number of times.

    `settings`, `prelude` and `program` may be changed between runs.

    :param settings: overrides, by key, of the test defaults (fake backend, any free port on
        127.0.0.1, JSON log). A value of None leaves the setting to the file and the built-in
        default.
    :param config: a TOML file.
    :param prelude: Python statements that the daemon's process runs first, to inject a fault.
    :param program: the directory that contains the package, to run a version other than this
        checkout.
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
        """Start the daemon and wait until it serves.

        :raises DaemonFailed: if it exits or is not ready in time.
        """
        self.launch()
        self.wait_ready()

    def launch(self) -> None:
        """Start the process without waiting."""
        assert self._process is None, "the daemon runs already"
        # Use a new socket for each run, so that no notification of the previous run is read.
        path = self.root / f"{self.name}.notify"
        path.unlink(missing_ok=True)
        self._notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._notifications.bind(str(path))
        environment = {k: v for k, v in os.environ.items() if not k.startswith("BLIXARD_")}
        environment |= {"PYTHONPATH": str(self.program), "NOTIFY_SOCKET": str(path)}
        if self.program is ROOT:  # A test that names a missing image must not contact a vendor.
            environment["BLIXARD_IMAGES_BUILTIN_CATALOG"] = "false"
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
        """Return the command line."""
        config = [] if self.config is None else ["--config", str(self.config)]
        pairs = [f"{key}={value}" for key, value in self.settings.items() if value is not None]
        flags = [word for pair in pairs for word in ("--set", pair)]
        return [sys.executable, "-c", f"{self.prelude}\n{_PROGRAM}", *config, *flags]

    def wait_ready(self, seconds: float = START_SECONDS) -> None:
        """Wait until the daemon serves.

        :raises DaemonFailed: if the process exits or the wait times out.
        """
        # Earlier versions send only READY=1 when they serve.
        if not self._receive_notification(
            lambda told: told in ("READY=1", "READY=1\nSTATUS=serving"), seconds
        ):
            code = self.process().poll()
            why = "was not ready in time" if code is None else f"ended with {code}"
            raise DaemonFailed(f"blixardd {why}:\n{self.log}")

    def wait_notification(self, prefix: str, seconds: float = START_SECONDS) -> str:
        """Wait for an sd_notify message that starts with `prefix`, and return it.

        :raises DaemonFailed: if the process exits or the wait times out.
        """
        if not (
            message := self._receive_notification(lambda told: told.startswith(prefix), seconds)
        ):
            raise DaemonFailed(f"blixardd did not say {prefix}:\n{self.log}")
        return message

    def _receive_notification(self, predicate: Callable[[str], bool], seconds: float) -> str:
        """Return the first matching notification, or '' if the process exits or time runs out."""
        assert self._notifications is not None
        deadline = time.monotonic() + seconds
        pidfd = syscalls.pidfd_open(self.pid)
        try:
            while (left := deadline - time.monotonic()) > 0:
                ready, _, _ = select.select([self._notifications, pidfd], [], [], left)
                if self._notifications in ready:
                    if predicate(message := self._notifications.recv(4096).decode()):
                        return message
                elif ready:
                    return ""
            return ""
        finally:
            os.close(pidfd)

    def process(self) -> subprocess.Popen[bytes] | Fork:
        """Return the process.

        :raises AssertionError: if the daemon was not started.
        """
        assert self._process is not None, "the daemon was not started"
        return self._process

    @property
    def is_running(self) -> bool:
        """Whether a process was started and not ended by `wait`, `stop` or `kill`."""
        return self._process is not None

    @property
    def pid(self) -> int:
        """The daemon's process id."""
        return self.process().pid

    def wait(self, seconds: float = STOP_SECONDS) -> int:
        """Wait for the process to exit, and return its exit code."""
        code = self.process().wait(seconds)
        assert self._notifications is not None
        self._notifications.close()
        self._process = self._notifications = None
        return code

    def stop(self, number: signal.Signals = signal.SIGTERM, seconds: float = STOP_SECONDS) -> int:
        """Send a signal, wait for the process to exit, and return its exit code."""
        self.process().send_signal(number)
        return self.wait(seconds)

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.stop(signal.SIGKILL)

    def close(self) -> None:
        """Kill the process if it is running."""
        if self.is_running:
            self.kill()

    @property
    def log(self) -> str:
        """The standard output and standard error of all runs."""
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    @property
    def events(self) -> list[dict[str, Any]]:
        """The log's events, in order; lines that are not JSON are left out."""
        lines = (line for line in self.log.splitlines() if line.startswith("{"))
        return [json.loads(line) for line in lines]

    def wait_event(self, event: str, seconds: float = START_SECONDS) -> dict[str, Any]:
        """Wait until the log has an event with this text, and return the newest such event."""
        deadline = time.monotonic() + seconds
        while True:
            ended = self._process is None or self._process.poll() is not None
            found = [record for record in self.events if record["event"] == event]
            if found:
                return found[-1]
            if ended or time.monotonic() > deadline:
                raise DaemonFailed(f"the log has no event {event!r}:\n{self.log}")
            time.sleep(0.02)  # a regular file cannot be waited for

    @property
    def ready(self) -> dict[str, Any]:
        """The newest ``ready`` event, with the addresses https, grpc, http_unix and grpc_unix."""
        return [event for event in self.events if event["event"] == "ready"][-1]

    @property
    def endpoint(self) -> str:
        """The client endpoint of the HTTP Unix socket."""
        return f"unix://{self.run_dir}/api.sock"

    @property
    def grpc_endpoint(self) -> str:
        """The client endpoint of the gRPC Unix socket."""
        return f"grpc+unix://{self.run_dir}/grpc.sock"

    @property
    def https_endpoint(self) -> str:
        """The HTTPS endpoint of the running daemon. Requires a token and `ca_file`."""
        return f"https://{self.ready['https']}"

    @property
    def grpc_tls_endpoint(self) -> str:
        """The gRPC TLS endpoint of the running daemon. Requires a token and `ca_file`."""
        return f"grpc://{self.ready['grpc']}"

    @property
    def ca_file(self) -> str:
        """The cluster's CA certificate."""
        return str(self.data_dir / "ca.pem")
