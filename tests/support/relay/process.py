"""Runs ``blixard relay`` as a process, on loopback or on a host of the NAT test network."""

from __future__ import annotations

import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from blixard.transport.relay.discovery import DEFAULT_PORT
from blixard.transport.relay.server.initial_files import create_missing
from tests.support.network.nat import Host

_ROOT = Path(__file__).parents[3]
_WAIT_SECONDS = 120


class RelayProcess:
    """A relay with the files of ``blixard relay init``. On a `host`, it uses the default ports.

    :param settings: TOML to append to the configuration, such as a ``[limits]`` table.
    """

    def __init__(self, directory: Path, host: Host | None = None, settings: str = "") -> None:
        self.directory = directory
        self.address = host.address if host else "127.0.0.1"
        self.port = 443 if host else _free_port(socket.SOCK_STREAM)
        self.discovery_port = DEFAULT_PORT if host else _free_port(socket.SOCK_DGRAM)
        self.url = f"https://{self.address}:{self.port}"
        self.config_file = directory / "relay.toml"
        self.ca_file = directory / "ca.pem"
        self.token_file = directory / "tokens"
        self.process: subprocess.Popen[bytes] | None = None
        self._host = host
        self._log_file = directory / "log"
        create_missing(directory, [self.address], self.port, datetime.now(UTC))
        self.token = self.token_file.read_text().strip()
        with self.config_file.open("a") as file:
            file.write(f'address = "{self.address}"\ndiscovery_port = {self.discovery_port}\n')
            file.write(settings)

    @property
    def ca_pem(self) -> bytes:
        return self.ca_file.read_bytes()

    @property
    def log(self) -> str:
        """The output since the latest start."""
        return self._log_file.read_text()

    def start(self) -> None:
        """Start the relay and wait until it listens."""
        command = [sys.executable, "-m", "blixard.cli", "relay", "run"]
        command += ["--config", str(self.config_file)]
        with self._log_file.open("wb") as log:
            self.process = subprocess.Popen(
                self._host.command(*command) if self._host else command,
                cwd=_ROOT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        deadline = time.monotonic() + _WAIT_SECONDS
        while "the relay is listening" not in self.log:
            assert self.process.poll() is None and time.monotonic() < deadline, self.log
            time.sleep(0.02)

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, such as SIGSTOP to freeze the relay."""
        assert self.process is not None
        self.process.send_signal(number)

    def stop(self, number: signal.Signals = signal.SIGKILL) -> int:
        """End the relay with a signal, and return its exit code."""
        assert self.process is not None
        self.process.send_signal(number)
        return self.process.wait(_WAIT_SECONDS)

    def metric(self, name: str, **labels: str) -> float:
        """Scrape one sample, or 0 if it does not exist. The name omits ``blixard_relay_``."""
        token = (self.directory / "metrics-tokens").read_text().strip()
        request = urllib.request.Request(
            f"{self.url}/metrics", headers={"Authorization": f"Bearer {token}"}
        )
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca_file)),
        )
        place = self._host.entered() if self._host else nullcontext()
        with place, opener.open(request, timeout=_WAIT_SECONDS) as response:
            text = response.read().decode()
        return sum(
            sample.value
            for family in text_string_to_metric_families(text)
            for sample in family.samples
            if sample.name == f"blixard_relay_{name}" and sample.labels == labels
        )


@contextmanager
def relay_process(
    host: Host | None = None, settings: str = "", *, files: Mapping[str, bytes] | None = None
) -> Iterator[RelayProcess]:
    """Run a relay for the duration of the block.

    :param files: files that exist before ``blixard relay init``, such as a CA.
    """
    with tempfile.TemporaryDirectory(prefix="relay-") as directory:
        for name, content in (files or {}).items():
            Path(directory, name).write_bytes(content)
        relay = RelayProcess(Path(directory), host, settings)
        try:
            relay.start()
            yield relay
        finally:
            if relay.process is not None:
                relay.stop()


def _free_port(kind: int) -> int:
    with socket.socket(type=kind) as sock:
        sock.bind(("127.0.0.1", 0))
        return int(sock.getsockname()[1])
