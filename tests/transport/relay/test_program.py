"""``blixard relay``: its files, their reload, and the process under signals."""

from __future__ import annotations

import asyncio
import json
import signal
import socket
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from msgspec.structs import replace
from structlog.testing import capture_logs

from blixard.model.errors import BlixardError
from blixard.security.peer_id import id_of, new_peer_key
from blixard.transport.quic.engine.udp import UdpSocket
from blixard.transport.relay.client import ClientSettings
from blixard.transport.relay.discovery.client import AddressDiscovery
from blixard.transport.relay.server import program
from blixard.transport.relay.server.initial_files import create_missing
from blixard.transport.relay.server.program import RelayProgram
from tests.support.programs.command import run_command
from tests.support.relay.loopback import WAIT_SECONDS, RecordingClient
from tests.support.relay.process import RelayProcess, relay_process
from tests.support.security.certificates import certificates
from tests.support.waiting import until

QUICK = ClientSettings(retry_seconds=0.01, retry_seconds_max=0.05)


class Running:
    """The relay program in this event loop, with the files of a `RelayProcess`."""

    def __init__(self, files: RelayProcess) -> None:
        self.files = files
        self.clients: list[RecordingClient] = []

    def client(self, **options: Any) -> RecordingClient:
        defaults = {"token": self.files.token, "ca_pem": self.files.ca_pem, "settings": QUICK}
        self.clients.append(RecordingClient(self.files.url, **defaults | options))
        self.clients[-1].start()
        return self.clients[-1]

    def write(self, name: str, content: str | bytes) -> None:
        staged = self.files.directory / "staged"
        staged.touch(0o600)
        staged.write_bytes(content.encode() if isinstance(content, str) else content)
        staged.replace(self.files.directory / name)

    async def until_files_valid(self, expected: int) -> None:
        async with asyncio.timeout(WAIT_SECONDS):
            while await asyncio.to_thread(self.files.metric, "files_valid") != expected:
                pass


@pytest.fixture
async def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Running]:
    monkeypatch.setattr(program, "RELOAD_SECONDS", 0.01)
    made = Running(RelayProcess(tmp_path, settings='peers_file = "peers"'))
    made.write("peers", "")
    stop = asyncio.Event()
    task = asyncio.get_running_loop().create_task(RelayProgram(made.files.config_file).run(stop))
    first = made.client()
    await until(lambda: first.state.connected)
    yield made
    for client in made.clients:
        await client.close()
    stop.set()
    await task


async def test_access_files_are_reloaded_and_revoked_clients_dropped(running: Running) -> None:
    with_token, key = running.clients[0], new_peer_key()
    listed = running.client(key=key, token="")
    await until(lambda: "denied" in listed.state.problem)
    running.write("peers", f"# nodes\n{id_of(key).upper()}  # node1\n")
    await until(lambda: listed.state.connected)
    running.write("cert.pem", "a bad certificate does not delay the revocation")
    running.write("tokens", "")
    await until(lambda: "denied" in with_token.state.problem)
    assert (listed.state.connected, listed.counters.connections) == (True, 1)


async def test_an_invalid_file_keeps_its_previous_content(running: Running) -> None:
    running.write("tokens", "short")
    await running.until_files_valid(0)
    client = running.client()
    await until(lambda: client.state.connected)
    running.write("tokens", running.files.token)
    await running.until_files_valid(1)


async def test_a_new_certificate_applies_to_both_listeners(running: Running) -> None:
    new = certificates()
    client = running.client(ca_pem=new.ca)
    await until(lambda: "not trusted" in client.state.problem)
    running.write("cert.pem", new.server)
    await running.until_files_valid(0)  # the key does not match yet
    running.write("key.pem", new.key)
    await until(lambda: client.state.connected)
    assert (running.clients[0].state.connected, running.clients[0].counters.connections) == (
        True,
        1,
    )
    udp = UdpSocket(
        socket.socket(type=socket.SOCK_DGRAM),
        on_datagrams=lambda burst, address: [discovery.receive(d, address) for d in burst],
        on_burst_end=lambda: None,
    )
    discovery = AddressDiscovery(running.files.url, udp.send, ca_pem=new.ca)
    try:
        observed = await discovery.discover(("127.0.0.1", running.files.discovery_port), 60)
        assert observed == ("127.0.0.1", udp.address[1])
    finally:
        udp.close()


def set_expiry(directory: Path, remaining: timedelta) -> int:
    """Sign the relay's certificate again with another expiry time. Return that time in ms."""
    old = x509.load_pem_x509_certificate((directory / "cert.pem").read_bytes())
    now = datetime.now(UTC)
    new = (
        x509.CertificateBuilder(
            old.issuer, old.subject, old.public_key(), 1, extensions=list(old.extensions)
        )
        .not_valid_before(now - timedelta(days=90))
        .not_valid_after(now + remaining)
        .sign(
            serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None),
            hashes.SHA256(),
        )
    )
    (directory / "staged").write_bytes(new.public_bytes(serialization.Encoding.PEM))
    (directory / "staged").replace(directory / "cert.pem")
    return int(new.not_valid_after_utc.timestamp()) * 1000


async def test_a_connected_client_notices_expiry_and_renewal(running: Running) -> None:
    directory = running.files.directory
    client = running.client(settings=replace(QUICK, certificate_check_seconds=0.01))
    original = running.clients[0].certificate_expires_at_ms
    await until(lambda: client.state.connected)
    soon = set_expiry(directory, timedelta(days=3))
    await until(lambda: client.certificate_expires_at_ms == soon)
    set_expiry(directory, timedelta(days=-1))
    await until(lambda: "certificate has expired" in client.certificate_problem)

    written = create_missing(directory, [running.files.address], 443, datetime.now(UTC))
    assert written == ["key.pem", "cert.pem"]
    await until(lambda: client.certificate_expires_at_ms == original)
    assert (client.certificate_problem, client.counters.connections) == ("", 1)


async def test_a_running_relay_logs_the_expiry_of_an_unchanged_certificate(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    expiry = datetime.fromtimestamp(running.clients[0].certificate_expires_at_ms / 1000, UTC)
    now = expiry - timedelta(days=13)
    monkeypatch.setattr(program, "datetime", SimpleNamespace(now=lambda _: now))
    with capture_logs() as logs:
        await until(lambda: logs)
        now = expiry + timedelta(seconds=1)
        await until(lambda: len(logs) > 1)
    assert [(entry["log_level"], entry["event"]) for entry in logs] == [
        ("warning", "the certificate expires soon"),
        ("error", "the certificate has expired"),
    ]


@pytest.mark.programs
@pytest.mark.parametrize(("days", "code", "text"), [(3, 0, "expires on"), (-1, 1, "expired on")])
def test_check_reports_expiry_and_init_renews(
    tmp_path: Path, days: int, code: int, text: str
) -> None:
    files, now = RelayProcess(tmp_path), datetime.now(UTC)
    set_expiry(tmp_path, timedelta(days=days))
    checked = run_command("relay", "run", "--config", str(files.config_file), "--check")
    assert (checked.returncode, text in checked.stderr) == (code, True)
    create_missing(tmp_path, [files.address], 443, now)
    assert RelayProgram(files.config_file).check_expiry(now) == ""


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("relay.toml", "", "a relay is never open to everyone"),
        ("tokens", "# none yet\n", "a relay is never open to everyone"),
        ("tokens", "\nsecret\n", "tokens: line 2 is not a token of 16"),
        ("relay.toml", 'peers_file = "tokens2"', "tokens2: No such file"),
        ("relay.toml", 'peers_file = "ca.pem"', "line 1 is not a peer ID"),
        ("relay.toml", 'tokens_file = "ca.pem"', "all users have access to this secret"),
        ("relay.toml", "tls = false", "unknown field `tls`"),
        ("relay.toml", 'address = "localhost"', "is not an IP address"),
        ("relay.toml", "[limits]\nconnections = 0", "limits.connections"),
        ("relay.toml", "[", "relay.toml: Invalid"),
        ("key.pem", "", "the unencrypted PEM key that belongs to it"),
    ],
)
def test_the_relay_refuses_to_start(tmp_path: Path, name: str, content: str, message: str) -> None:
    config_file = RelayProcess(tmp_path).config_file
    (tmp_path / name).write_text(content)
    with pytest.raises(BlixardError, match=message) as refusal:
        RelayProgram(config_file)
    assert refusal.value.reason == "relay_config"


def test_init_replaces_only_its_own_outdated_certificate(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    assert len(create_missing(tmp_path, ["a.example", "192.0.2.1"], 443, now)) == 7
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert (modes["ca.key"], modes["key.pem"], modes["tokens"]) == (0o600, 0o640, 0o640)
    assert create_missing(tmp_path, ["192.0.2.1", "A.example"], 443, now) == []
    assert create_missing(tmp_path, ["b.example"], 443, now) == ["key.pem", "cert.pem"]
    with pytest.raises(BlixardError, match="the CA expires"):
        create_missing(tmp_path, ["b.example"], 443, now + timedelta(days=3640))
    (tmp_path / "cert.pem").write_bytes(certificates().server)
    with pytest.raises(BlixardError, match="did not issue this certificate"):
        create_missing(tmp_path, ["b.example"], 443, now)


@pytest.mark.programs
def test_the_commands_create_and_check_a_configuration(tmp_path: Path) -> None:
    check = ("relay", "--config", str(tmp_path / "relay.toml"), "--check")
    missing = run_command(*check)
    assert missing.returncode == 1
    assert "blixard relay init" in missing.stderr
    done = run_command("relay", "init", "--name=::1", f"--directory={tmp_path}", "-o", "json")
    assert json.loads(done.stdout)["ca_file"] == str(tmp_path / "ca.pem")
    assert run_command(*check).returncode == 0


@pytest.mark.slow
@pytest.mark.programs
async def test_a_client_recovers_from_a_frozen_stopped_and_killed_relay() -> None:
    settings = ClientSettings(ping_seconds=0.3, retry_seconds=0.05, retry_seconds_max=0.2)
    with relay_process() as relay:
        client = RecordingClient(
            relay.url, token=relay.token, ca_pem=relay.ca_pem, settings=settings
        )

        async def assert_forwards() -> None:
            client.received.clear()
            await until(lambda: client.send(client.peer_id, b"x") or client.received)
            client.states.clear()

        async def first_problem() -> str:
            await until(lambda: client.states)
            return client.states[0].problem

        client.start()
        try:
            await assert_forwards()
            relay.send_signal(signal.SIGSTOP)
            assert await first_problem() == "the relay does not answer pings"
            relay.send_signal(signal.SIGCONT)
            await assert_forwards()

            assert await asyncio.to_thread(relay.stop, signal.SIGTERM) == 0
            assert await first_problem() == "the relay is restarting"
            assert relay.token not in relay.log
            assert "Traceback" not in relay.log
            await asyncio.to_thread(relay.start)
            await assert_forwards()

            relay.stop(signal.SIGKILL)
            await until(lambda: client.state.problem == "cannot connect: Connection refused")
            await asyncio.to_thread(relay.start)
            await assert_forwards()
        finally:
            await client.close()
