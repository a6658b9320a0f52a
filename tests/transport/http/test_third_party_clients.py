"""Third-party HTTPS clients against a complete in-process node."""

from __future__ import annotations

import asyncio
import hashlib
import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from blixard.config.settings import Limits
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.vm import DesiredState, WaitCondition
from blixard.observability.redaction import redact_text
from blixard.transport.http.compression import accepts_gzip
from blixard.transport.http.server import HttpServer
from blixard.transport.proxies import TrustedProxies
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.security.certificates import certificates

CONSOLE = "VmService/OpenVmConsole"
UPLOAD = "/v1/VmImageService/UploadVmImage"
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
DISK = b"boot\n\0" * 1024
SECRET = "A" * 43
BURST = 20


@dataclass
class Site:
    node: InProcessNode
    session: aiohttp.ClientSession

    async def token(self, role: Role) -> dict[str, str]:
        """Create a token, and return its Authorization header."""
        key = f"{list(Role).index(role):012x}"
        digest = hashlib.sha256(SECRET.encode()).hexdigest()
        request = r.CreateTokenRequest(id=key, name=role.value, role=role, secret_sha256=digest)
        await self.node.call("TokenService/CreateToken", request)
        return {"Authorization": f"Bearer blx_{key}_{SECRET}"}

    async def post(self, path: str, **more: Any) -> tuple[int, Any]:
        async with self.session.post(path, **more) as reply:
            return reply.status, await reply.json()

    async def ticket(self, headers: dict[str, str]) -> str:
        _, reply = await self.post(
            "/ticket", headers=headers, json={"method": CONSOLE, "name": "web1"}
        )
        assert "ticket" in reply, reply
        return reply["ticket"]

    def open_websocket(self, *protocols: str, method: str = CONSOLE, name: str = "web1") -> Any:
        """Open a WebSocket the way a browser does."""
        return self.session.ws_connect(
            f"/v1/{method}",
            params={"request": json.dumps({"name": name})},
            protocols=protocols,
            origin="https://panel.example",
        )

    async def is_rejected(self, *protocols: str, **where: str) -> bool:
        with pytest.raises(aiohttp.WSServerHandshakeError) as caught:
            await self.open_websocket(*protocols, **where)
        return caught.value.status == 401


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    node = InProcessNode(tmp_path)
    node.settings = replace(node.settings, limits=Limits(calls_per_second=1, calls_at_once=BURST))
    await node.start()
    server = HttpServer(node.pipeline, proxies=TrustedProxies(["127.0.0.1"]))
    port = await server.listen_tls("127.0.0.1", 0, certificates().server_context())
    context = ssl.create_default_context(cadata=certificates().ca.decode())
    connector = aiohttp.TCPConnector(ssl=context)
    async with aiohttp.ClientSession(f"https://127.0.0.1:{port}", connector=connector) as session:
        yield Site(node, session)
    await server.close(0.1)
    await node.stop()


async def start_vm(node: InProcessNode) -> None:
    await node.upload(DISK)
    await node.apply("web1", image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)


async def test_form_data_is_rejected_as_an_image(site: Site) -> None:
    admin, params = await site.token(Role.ADMIN), {"request": '{"name":"a","version":"1"}'}
    form = aiohttp.FormData()
    form.add_field("file", DISK, filename="disk.raw")
    mangled = DISK.replace(b"\n\0", b"")
    for data, headers, expected in ((form, {}, "multipart/form-data"), (mangled, FORM, "curl -d")):
        status, reply = await site.post(UPLOAD, params=params, data=data, headers=admin | headers)
        assert (status, reply["error"]["field"]) == (400, "Content-Type")
        assert expected in reply["error"]["message"]
    assert (len(site.node.state.images), await site.node.images.list()) == (0, ())
    # curl --data-binary sends this content type.
    _, reply = await site.post(UPLOAD, params=params, data=DISK, headers=admin | FORM)
    assert reply["image"]["sha256"] == hashlib.sha256(DISK).hexdigest()


async def test_null_body_is_treated_as_absent(site: Site) -> None:
    viewer = await site.token(Role.VIEWER)
    status, reply = await site.post("/v1/VmService/ListVms", data=b"null\n", headers=viewer)
    assert (status, reply["vms"]) == (200, [])


async def test_rate_limit_returns_429_and_exempts_monitoring_endpoints(site: Site) -> None:
    viewer = await site.token(Role.VIEWER)
    while (reply := await site.session.post("/v1/VmService/ListVms", headers=viewer)).ok:
        await reply.read()
    assert (reply.status, reply.headers["Retry-After"]) == (429, "1")
    assert (await reply.json())["error"]["code"] == "resource_exhausted"
    for page in ("/health", "/ready", "/metrics") * 3:
        async with site.session.get(page, headers=viewer) as reply:
            assert reply.status == 200
        async with site.session.get(page) as reply:
            assert reply.status == 401


async def test_large_replies_are_gzipped_if_the_client_accepts_it(site: Site) -> None:
    viewer, seen = await site.token(Role.VIEWER), []
    for page, accepted in (("/metrics", "br, gzip"), ("/metrics", "identity"), ("/health", "gzip")):
        async with site.session.get(page, headers=viewer | {"Accept-Encoding": accepted}) as reply:
            shorter = reply.content_length < len(await reply.read())
            seen.append((reply.headers.get("Content-Encoding"), shorter, reply.headers.get("Vary")))
    vary = "Accept-Encoding"
    assert seen == [("gzip", True, vary), (None, False, vary), (None, False, None)]
    offers = ("GZIP", "gzip; q=0.5", "gzip;q=1.0", "gzip;q=0", "gzip;q=0.00", "x-gzip2", "")
    assert [accepts_gzip(offer) for offer in offers] == [True] * 3 + [False] * 4


async def test_audit_log_records_the_address_from_a_trusted_proxy(site: Site) -> None:
    for role, address in ((Role.ADMIN, "192.0.2.1"), (Role.VIEWER, "192.0.2.2")):
        headers = await site.token(role) | {"X-Forwarded-For": f"203.0.113.9, {address}"}
        volume = {"name": "data", "size_mib": 1}
        await site.post("/v1/VolumeService/CreateVolume", json=volume, headers=headers)
    request = r.ListAuditEventsRequest(method="CreateVolume")
    events = [
        entry.event async for entry in site.node.stream("AuditService/ListAuditEvents", request)
    ]
    assert {(event.code, event.address) for event in events} == {
        ("ok", "192.0.2.1"),
        ("permission_denied", "192.0.2.2"),
    }
    assert (await site.node.call("AuditService/VerifyAudit", r.VerifyAuditRequest())).whole


async def test_browser_console_works_with_a_ticket_until_the_token_is_revoked(site: Site) -> None:
    await start_vm(site.node)
    ticket = await site.ticket(await site.token(Role.OPERATOR))
    assert ticket[8:] not in redact_text(f"offered {ticket}")
    sessions = site.node.pipeline.sessions.watch_revocations(site.node.node.consensus.watch)
    async with asyncio.TaskGroup() as tasks, site.open_websocket("blixard", ticket) as ws:
        following = tasks.create_task(sessions)
        assert ws.protocol == "blixard"
        await ws.send_json({"data": "eA=="})
        assert (await ws.receive_json())["data"]
        assert await site.is_rejected("blixard", ticket)
        (record,) = site.node.state.tokens.values()
        await site.node.call("TokenService/RevokeToken", r.RevokeTokenRequest(id=record.id))
        while "error" not in (message := await ws.receive_json()):
            continue
        assert "revoked" in message["error"]["message"]
        following.cancel()


async def test_ticket_is_limited_to_one_method_one_vm_and_a_short_time(
    site: Site, caplog: pytest.LogCaptureFixture
) -> None:
    await start_vm(site.node)
    ticket = await site.ticket(await site.token(Role.OPERATOR))
    changed = ticket[:60] + ("A" if ticket[60] != "A" else "B") + ticket[61:]
    assert await site.is_rejected("blixard", ticket, name="web2")
    assert await site.is_rejected("blixard", ticket, method="VmService/OpenVmDisplay")
    assert await site.is_rejected("blixard", ticket, method="VmService/ListVms")
    assert await site.is_rejected("blixard", changed)
    assert await site.is_rejected("blixard", "blxt_")
    assert await site.is_rejected(ticket)
    bearer = {"Authorization": f"Bearer {ticket}"}
    assert (await site.post("/v1/VmService/ListVms", headers=bearer))[0] == 401
    async with site.open_websocket(
        "blixard", await site.ticket(await site.token(Role.VIEWER))
    ) as ws:
        assert (await ws.receive_json())["error"]["code"] == "permission_denied"
    site.node.clock_offset_ms = 30_000
    assert await site.is_rejected("blixard", ticket)
    assert ticket not in caplog.text
    with pytest.raises(BlixardError, match="a ticket is a substitute for a token"):
        site.node.pipeline.issue_ticket(site.node.pipeline.unix_principal(0), CONSOLE, "web1")


async def test_metrics_distinguish_the_node_from_the_cluster(site: Site) -> None:
    await start_vm(site.node)
    async with site.session.get("/metrics", headers=await site.token(Role.VIEWER)) as reply:
        families = list(text_string_to_metric_families(await reply.text()))
    found = {
        (entry.name, *entry.labels.values()): entry.value for f in families for entry in f.samples
    }
    for name in ("blixard_cluster_vms", "blixard_node_vms"):
        assert found[name, "running"] == 1
    assert found["blixard_node_vms", "failed"] == 0
    assert found["blixard_cluster_operations", "drain_node", "failed"] == 0
    assert found["blixard_cluster_image_bytes",] == len(DISK)
    assert found["blixard_store_used_bytes",] == (await site.node.images.usage())[0] > 0
    assert found["blixard_store_free_bytes",] > 0
    assert found["blixard_consensus_is_leader",] == found["blixard_consensus_has_leader",] == 1
    assert not [f.name for f in families if f.type == "gauge" and f.name.endswith("_total")]
