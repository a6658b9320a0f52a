"""Who may do what over the network listeners of a real daemon, and what it counts."""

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

WIRES = ("https_endpoint", "grpc_tls_endpoint")


@pytest.fixture
def admin(daemon: DaemonProcess) -> Iterator[Client]:
    """The operator at the Unix socket."""
    with Client(daemon.endpoint) as client:
        yield client


@dataclass(frozen=True)
class Reply:
    status: int
    body: str

    def error_code(self) -> str:
        return str(json.loads(self.body)["error"]["code"])


def https(daemon: DaemonProcess, verb: str, path: str, token: str = "") -> Reply:
    """One request by the standard library's client, which trusts the cluster's CA alone."""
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


def remote(daemon: DaemonProcess, wire: str, token: str) -> Client:
    return Client(getattr(daemon, wire), token=token, ca_file=daemon.ca_file, retry=NEVER)


def refused(client: Client) -> Code:
    """The code with which a read is refused."""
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


@pytest.mark.parametrize("wire", WIRES)
def test_each_tls_listener_holds_a_token_to_its_role(
    daemon: DaemonProcess, admin: Client, wire: str
) -> None:
    with remote(daemon, wire, admin.create_token(f"reader-{wire}", Role.VIEWER)) as viewer:
        assert viewer.status().leader == daemon.name
        with pytest.raises(BlixardError) as refusal:
            viewer.delete_vm("anything")
        assert refusal.value.code is Code.PERMISSION_DENIED
    with remote(daemon, wire, admin.create_token(f"chief-{wire}", Role.ADMIN)) as chief:
        made = chief.create_token(f"made-remotely-{wire}", Role.VIEWER)
    assert parse(made).id in {token.id for token in admin.tokens()}


def test_a_name_is_one_tokens(admin: Client) -> None:
    first = parse(admin.create_token("ci", Role.VIEWER)).id
    for create in (admin.create_token, admin.create_certificate):
        with pytest.raises(BlixardError, match=f"token {first} is called ci") as refusal:
            create("ci", Role.ADMIN)
        assert (refusal.value.code, refusal.value.field) == (Code.ALREADY_EXISTS, "name")
    admin.revoke_token(first)
    admin.create_token("ci", Role.ADMIN)


@pytest.mark.parametrize("wire", WIRES)
def test_unknown_revoked_and_expired_tokens_are_refused(
    daemon: DaemonProcess, admin: Client, wire: str
) -> None:
    token = admin.create_token("revoked", Role.ADMIN)
    with remote(daemon, wire, token) as client:
        client.list_vms()
        admin.revoke_token(parse(token).id)
        with pytest.raises(BlixardError) as refusal:  # on the connection that it opened, too
            client.list_vms()
        assert refusal.value.code is Code.UNAUTHENTICATED
    forged = token[:-1] + ("A" if token[-1] != "A" else "B")
    assert refused(remote(daemon, wire, forged)) is Code.UNAUTHENTICATED
    brief = admin.create_token("brief", Role.ADMIN, ttl_seconds=1)
    expires = next(one for one in admin.tokens() if one.name == "brief").expires_at_ms
    with remote(daemon, wire, brief) as client:
        assert refused_from(client, expires) is Code.UNAUTHENTICATED


def refused_from(client: Client, expires_at_ms: int) -> Code:
    """The code with which a token is refused from its expiry on, and not before."""
    while True:
        before_ms = time.time() * 1000
        try:
            client.list_vms()
        except BlixardError as error:
            assert time.time() * 1000 >= expires_at_ms
            return error.code
        assert before_ms < expires_at_ms, "an expired token was accepted"
        time.sleep(0.05)  # it expires by the clock alone


@pytest.mark.parametrize("wire", WIRES)
def test_tokens_survive_a_restart(daemon: DaemonProcess, admin: Client, wire: str) -> None:
    good = admin.create_token(f"good-{wire}", Role.VIEWER)
    bad = admin.create_token("bad", Role.VIEWER)
    admin.revoke_token(parse(bad).id)
    daemon.kill()
    daemon.start()
    with remote(daemon, wire, good) as client:
        assert client.list_vms() == ()
    assert refused(remote(daemon, wire, bad)) is Code.UNAUTHENTICATED


@pytest.mark.parametrize("wire", WIRES)
def test_it_is_back_on_its_ports_while_clients_hold_connections(
    daemon: DaemonProcess, admin: Client, wire: str
) -> None:
    for name, key in (("https", "http"), ("grpc", "grpc")):
        daemon.settings[f"transport.{key}.bind_address"] = daemon.ready[name]
    token = admin.create_token(f"patient-{wire}", Role.VIEWER)
    with Client(getattr(daemon, wire), token=token, ca_file=daemon.ca_file) as client:
        client.list_vms()
        daemon.kill()
        daemon.start()
        assert client.list_vms() == ()  # a read is tried again on a new connection


def test_no_secret_is_in_the_log_or_the_data(daemon: DaemonProcess, admin: Client) -> None:
    token = admin.create_token("quiet", Role.VIEWER)
    secret = parse(token).secret.encode()
    with remote(daemon, "https_endpoint", token) as client:
        client.list_vms()
    daemon.stop()
    assert secret not in daemon.log.encode()
    for path in daemon.data_dir.rglob("*"):
        assert not path.is_file() or secret not in path.read_bytes(), path


def test_metrics_count_requests_by_wire_and_outcome(daemon: DaemonProcess, admin: Client) -> None:
    for _ in range(3):
        admin.list_vms()
    with pytest.raises(BlixardError):
        admin.vm("missing")
    token = admin.create_token("scraper", Role.METRICS)
    text = https(daemon, "GET", "/metrics", token).body
    assert counted(text, method="ListVms", code="ok") == 3
    assert counted(text, method="GetVmStatus", code="not_found") == 1
    assert counted(text, method="CreateToken", code="ok") == 1
    assert https(daemon, "POST", "/v1/VmService/ListVms", token).status == 403


def counted(text: str, *, method: str, code: str) -> float:
    """The sum of the request counter over its other labels."""
    lines = re.findall(r"^blixard_requests_total{(.*)} (.*)$", text, re.MULTILINE)
    wanted = (f'method="{method}"', f'code="{code}"')
    return sum(float(value) for labels, value in lines if all(w in labels for w in wanted))
