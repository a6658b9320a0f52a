"""Token authentication, authorization and request metrics on a real daemon's TLS listeners."""

from __future__ import annotations

import http.client
import json
import re
import ssl
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from blixard.client.blocking import Client
from blixard.client.retry import NEVER
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.security.tokens import parse
from tests.support.programs.daemon import DaemonProcess

TRANSPORTS = ("https_endpoint", "grpc_tls_endpoint")


@pytest.fixture
def admin(daemon: DaemonProcess) -> Iterator[Client]:
    """A client on the Unix socket, which has the admin role."""
    with Client(daemon.endpoint) as client:
        yield client


@dataclass(frozen=True)
class Reply:
    status: int
    body: str

    def error_code(self) -> str:
        return str(json.loads(self.body)["error"]["code"])


def https(daemon: DaemonProcess, verb: str, path: str, token: str = "") -> Reply:
    """Send a request with the standard library's client, trusting only the cluster CA."""
    context = ssl.create_default_context(cafile=daemon.ca_file)
    host, _, port = daemon.ready["https"].rpartition(":")
    connection = http.client.HTTPSConnection(host, int(port), context=context, timeout=30)
    headers = {"Content-Type": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    try:
        connection.request(verb, path, body=b"{}" if verb == "POST" else None, headers=headers)
        reply = connection.getresponse()
        return Reply(reply.status, reply.read().decode())
    finally:
        connection.close()


def remote_client(daemon: DaemonProcess, transport: str, token: str) -> Client:
    return Client(getattr(daemon, transport), token=token, ca_file=daemon.ca_file, retry=NEVER)


def refusal_code(client: Client) -> Code:
    """Return the error code with which a read is refused."""
    with client, pytest.raises(BlixardError) as refusal:
        client.list_vms()
    return refusal.value.code


def test_https_without_a_token_is_refused(daemon: DaemonProcess) -> None:
    for verb, path in (("POST", "/v1/VmService/ListVms"), ("GET", "/metrics"), ("GET", "/ready")):
        reply = https(daemon, verb, path)
        assert (reply.status, reply.error_code()) == (401, "unauthenticated"), path


def test_a_viewer_may_read_and_not_write(daemon: DaemonProcess, admin: Client) -> None:
    token = admin.create_token("reader", Role.VIEWER)
    assert https(daemon, "POST", "/v1/VmService/ListVms", token).status == 200
    reply = https(daemon, "POST", "/v1/VmService/CreateVm", token)
    assert (reply.status, reply.error_code()) == (403, "permission_denied")


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_each_tls_listener_enforces_the_role_of_a_token(
    daemon: DaemonProcess, admin: Client, transport: str
) -> None:
    with remote_client(
        daemon, transport, admin.create_token(f"reader-{transport}", Role.VIEWER)
    ) as viewer:
        assert viewer.status().leader == daemon.name
        with pytest.raises(BlixardError) as refusal:
            viewer.delete_vm("anything")
        assert refusal.value.code is Code.PERMISSION_DENIED
    with remote_client(
        daemon, transport, admin.create_token(f"chief-{transport}", Role.ADMIN)
    ) as remote_admin:
        created = remote_admin.create_token(f"made-remotely-{transport}", Role.VIEWER)
    assert parse(created).id in {token.id for token in admin.tokens()}


def test_token_names_are_unique(admin: Client) -> None:
    first = parse(admin.create_token("ci", Role.VIEWER)).id
    for create in (admin.create_token, admin.create_certificate):
        with pytest.raises(BlixardError, match=f"token {first} is already named ci") as refusal:
            create("ci", Role.ADMIN)
        assert (refusal.value.code, refusal.value.field) == (Code.ALREADY_EXISTS, "name")
    admin.revoke_token(first)
    admin.create_token("ci", Role.ADMIN)


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_unknown_revoked_and_expired_tokens_are_refused(
    daemon: DaemonProcess, admin: Client, transport: str
) -> None:
    token = admin.create_token("revoked", Role.ADMIN)
    with remote_client(daemon, transport, token) as client:
        client.list_vms()
        admin.revoke_token(parse(token).id)
        with pytest.raises(BlixardError) as refusal:  # also on an existing connection
            client.list_vms()
        assert refusal.value.code is Code.UNAUTHENTICATED
    forged = token[:-1] + ("A" if token[-1] != "A" else "B")
    assert refusal_code(remote_client(daemon, transport, forged)) is Code.UNAUTHENTICATED
    short_lived = admin.create_token("brief", Role.ADMIN, ttl_seconds=1)
    expires = next(token for token in admin.tokens() if token.name == "brief").expires_at_ms
    with remote_client(daemon, transport, short_lived) as client:
        assert refusal_code_after_expiry(client, expires) is Code.UNAUTHENTICATED


def refusal_code_after_expiry(client: Client, expires_at_ms: int) -> Code:
    """Poll until the token is refused, and check that this happens exactly at its expiry."""
    while True:
        before_ms = time.time() * 1000
        try:
            client.list_vms()
        except BlixardError as error:
            assert time.time() * 1000 >= expires_at_ms
            return error.code
        assert before_ms < expires_at_ms, "an expired token was accepted"
        time.sleep(0.05)  # expiry depends only on the clock


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_tokens_survive_a_restart(daemon: DaemonProcess, admin: Client, transport: str) -> None:
    good = admin.create_token(f"good-{transport}", Role.VIEWER)
    bad = admin.create_token("bad", Role.VIEWER)
    admin.revoke_token(parse(bad).id)
    daemon.kill()
    daemon.start()
    with remote_client(daemon, transport, good) as client:
        assert client.list_vms() == ()
    assert refusal_code(remote_client(daemon, transport, bad)) is Code.UNAUTHENTICATED


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_daemon_rebinds_its_ports_while_clients_hold_connections(
    daemon: DaemonProcess, admin: Client, transport: str
) -> None:
    for name, key in (("https", "http"), ("grpc", "grpc")):
        daemon.settings[f"transport.{key}.bind_address"] = daemon.ready[name]
    token = admin.create_token(f"patient-{transport}", Role.VIEWER)
    with Client(getattr(daemon, transport), token=token, ca_file=daemon.ca_file) as client:
        client.list_vms()
        daemon.kill()
        daemon.start()
        assert client.list_vms() == ()  # the read is retried on a new connection


def test_token_secret_is_absent_from_the_log_and_the_data_directory(
    daemon: DaemonProcess, admin: Client
) -> None:
    token = admin.create_token("quiet", Role.VIEWER)
    secret = parse(token).secret.encode()
    with remote_client(daemon, "https_endpoint", token) as client:
        client.list_vms()
    daemon.stop()
    assert secret not in daemon.log.encode()
    for path in daemon.data_dir.rglob("*"):
        assert not path.is_file() or secret not in path.read_bytes(), path


def test_metrics_count_requests_by_method_and_outcome(daemon: DaemonProcess, admin: Client) -> None:
    for _ in range(3):
        admin.list_vms()
    with pytest.raises(BlixardError):
        admin.vm("missing")
    token = admin.create_token("scraper", Role.METRICS)
    text = https(daemon, "GET", "/metrics", token).body
    assert request_count(text, method="ListVms", code="ok") == 3
    assert request_count(text, method="GetVmStatus", code="not_found") == 1
    assert request_count(text, method="CreateToken", code="ok") == 1
    assert https(daemon, "POST", "/v1/VmService/ListVms", token).status == 403


def request_count(text: str, *, method: str, code: str) -> float:
    """Sum the request counter over its remaining labels."""
    lines = re.findall(r"^blixard_requests_total{(.*)} (.*)$", text, re.MULTILINE)
    wanted = (f'method="{method}"', f'code="{code}"')
    return sum(float(value) for labels, value in lines if all(w in labels for w in wanted))
