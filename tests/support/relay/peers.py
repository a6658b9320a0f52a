"""Runs peer programs (see `tests.support.relay.peer_commands`) on hosts of the NAT test network."""

from __future__ import annotations

import json
import os
import select
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import UTC, datetime
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import certifi
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from blixard.security import certificates
from tests.support.network.nat import Host
from tests.support.relay.process import RelayProcess

_ROOT = Path(__file__).parents[3]
_WAIT_SECONDS = 120
_REPLACED_CA = "Amazon Root CA 3"
"""Any of iroh's built-in CAs that has a P-256 key."""


class Peer:
    """A running peer program."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.peer_id: str = self._read()

    def call(self, *command: object) -> Any:
        """Run a command and return its result."""
        print(json.dumps(command), file=self.process.stdin, flush=True)
        return self._read()

    def _read(self) -> Any:
        assert self.process.stdout is not None
        if not select.select([self.process.stdout], [], [], _WAIT_SECONDS)[0]:
            raise TimeoutError("the peer program does not answer")
        if not (line := self.process.stdout.readline()):
            raise EOFError("the peer program has exited")
        return json.loads(line)


@contextmanager
def run_peer(module: str, host: Host, relay: RelayProcess, *, path: str = "") -> Iterator[Peer]:
    """Run a peer program until the block ends. Yields when the peer is connected to the relay.

    :param path: a directory whose packages take precedence over the installed ones.
    """
    arguments = (relay.url, str(relay.token_file), str(relay.ca_file), str(relay.discovery_port))
    with subprocess.Popen(
        host.command(sys.executable, "-m", module, *arguments),
        cwd=_ROOT,
        env={"PATH": os.environ["PATH"], "PYTHONPATH": path},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield Peer(process)
        finally:
            process.kill()


def blixard_peer(host: Host, relay: RelayProcess) -> AbstractContextManager[Peer]:
    """Run a node's path layer and QUIC engine, without the rest of the daemon."""
    return run_peer("tests.support.relay.blixard_peer", host, relay)


class Iroh:
    """A temporary copy of the package iroh that trusts a test CA.

    iroh's wheel trusts only the public CAs that are compiled into it, and has no setting to add
    one. The copy has the name and key of the test CA in the place of one public CA. Its code is
    unchanged, so it verifies the relay's certificate for both HTTPS and address discovery.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        replaced = _public_ca(_REPLACED_CA)
        key, now = certificates.new_key(), datetime.now(UTC)
        # The names must have the same length, because the replacement may not move other bytes.
        shortest = certificates.new_ca(key, cluster_id="x", now=now)
        padding = len(_anchor(replaced)[0]) - len(_anchor(shortest)[0])
        ca = certificates.new_ca(key, cluster_id="x" * (1 + padding), now=now)
        self.ca_files = {
            "ca.pem": certificates.certificate_pem(ca),
            "ca.key": certificates.key_pem(key),
        }
        spec = find_spec("iroh")
        assert spec is not None and spec.origin is not None
        shutil.copytree(Path(spec.origin).parent, directory / "iroh")
        library = directory / "iroh" / "libiroh_ffi.so"
        content = library.read_bytes()
        for old, new in zip(_anchor(replaced), _anchor(ca), strict=True):
            assert (content.count(old), len(new)) == (1, len(old))
            content = content.replace(old, new)
        library.write_bytes(content)

    @contextmanager
    def peer(self, host: Host, relay: RelayProcess) -> Iterator[Peer]:
        """Run an iroh endpoint. The relay must have been created with `ca_files`."""
        module, path = "tests.support.relay.iroh_peer", str(self._directory)
        with run_peer(module, host, relay, path=path) as peer:
            yield peer


@contextmanager
def iroh_with_test_ca() -> Iterator[Iroh]:
    """Yield a copy of iroh, and delete it afterwards."""
    with tempfile.TemporaryDirectory(prefix="iroh-") as directory:
        yield Iroh(Path(directory))


def _public_ca(label: str) -> x509.Certificate:
    after_label = certifi.contents().partition(f'# Label: "{label}"')[2]
    return x509.load_pem_x509_certificate(after_label.encode())


def _anchor(ca: x509.Certificate) -> tuple[bytes, bytes]:
    """Return a CA's name, without its DER header, and its public key, as iroh stores them."""
    point = ca.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    return ca.subject.public_bytes()[2:], point
