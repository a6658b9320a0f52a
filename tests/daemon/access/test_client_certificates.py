"""Authentication with a client certificate instead of a token."""

from __future__ import annotations

import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from blixard.client import AsyncClient, Client
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from tests.support.programs.daemon import DaemonProcess, scratch_directory


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root, settings={"transport.mode": "dual"})
        daemon.start()
        yield daemon
        daemon.close()


def certificate_client(daemon: DaemonProcess, file: Path, transport: str = "https") -> Client:
    endpoint = daemon.https_endpoint if transport == "https" else f"quic://{daemon.ready['quic']}"
    return Client(endpoint, ca_file=daemon.ca_file, cert_file=str(file))


@pytest.mark.parametrize("transport", ["https", "quic"])
def test_certificate_has_the_permissions_of_its_token_until_revoked(
    daemon: DaemonProcess, tmp_path: Path, transport: str
) -> None:
    file = tmp_path / "ci.pem"
    with Client(daemon.endpoint) as local:
        file.write_bytes(local.create_certificate("ci", Role.VIEWER, tenants=("acme",)))
        (token,) = (token for token in local.tokens() if token.name == "ci" and not token.revoked)
        assert (token.name, token.role, token.tenants) == ("ci", Role.VIEWER, ("acme",))
        with certificate_client(daemon, file, transport) as client:
            assert client.list_vms() == ()
            with pytest.raises(BlixardError, match=r"certificate:ci \(viewer\) lacks") as caught:
                client.create_volume("data", 1)
            assert caught.value.code is Code.PERMISSION_DENIED
            local.revoke_token(token.id)
            with pytest.raises(BlixardError, match="certificate ci has been revoked") as caught:
                client.list_vms()
            assert caught.value.code is Code.UNAUTHENTICATED


def test_node_certificate_is_rejected_as_a_client_certificate(daemon: DaemonProcess) -> None:
    member = daemon.data_dir / "pki" / "node.pem"
    with (
        certificate_client(daemon, member) as client,
        pytest.raises(BlixardError, match="not a client certificate for this API") as caught,
    ):
        client.list_vms()
    assert caught.value.code is Code.UNAUTHENTICATED


def test_certificate_from_another_cluster_closes_the_connection(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    with scratch_directory() as root:
        other = DaemonProcess(root)
        other.start()
        with Client(other.endpoint) as client:
            (tmp_path / "ci.pem").write_bytes(client.create_certificate("ci", Role.ADMIN))
        other.close()
    with (
        certificate_client(daemon, tmp_path / "ci.pem") as client,
        pytest.raises(BlixardError) as caught,
    ):
        client.list_vms()
    assert caught.value.code is Code.UNAVAILABLE


def test_web_pages_cannot_use_the_certificate_of_a_browser(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    """A browser presents its certificate for any page. The Origin header reveals such requests."""
    file = tmp_path / "ci.pem"
    with Client(daemon.endpoint) as local:
        file.write_bytes(local.create_certificate("browser", Role.ADMIN))
    context = ssl.create_default_context(cafile=daemon.ca_file)
    context.load_cert_chain(file)

    def post_status(**headers: str) -> int:
        url = f"{daemon.https_endpoint}/v1/VmService/ListVms"
        request = urllib.request.Request(url, data=b"{}", headers=headers)
        try:
            with urllib.request.urlopen(request, context=context, timeout=60) as reply:
                return int(reply.status)
        except urllib.error.HTTPError as error:
            return error.code

    assert post_status() == 200
    assert post_status(Origin="https://elsewhere.example") == 403


async def test_console_ticket_keeps_the_identity_of_a_certificate(
    daemon: DaemonProcess, tmp_path: Path
) -> None:
    """Otherwise, a policy for ``certificate:NAME`` would not apply to the console."""
    file, method = tmp_path / "panel.pem", "VmService/OpenVmDisplay"
    async with AsyncClient(daemon.endpoint) as local:
        file.write_bytes(await local.create_certificate("panel", Role.VIEWER))
    context = ssl.create_default_context(cafile=daemon.ca_file)
    context.load_cert_chain(file)
    async with aiohttp.ClientSession(daemon.https_endpoint) as session:
        reply = await session.post("/ticket", json={"method": method, "name": "web1"}, ssl=context)
        async with session.ws_connect(
            f"/v1/{method}",
            params={"request": '{"name": "web1"}'},
            protocols=("blixard", (await reply.json())["ticket"]),
            ssl=ssl.create_default_context(cafile=daemon.ca_file),
        ) as websocket:
            assert "certificate:panel" in (await websocket.receive_json())["error"]["message"]
