"""Joining over real TLS: what a new member receives, and each reason for a refusal."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest
from cryptography import x509
from msgspec.structs import replace

from blixard.client.pinned import open_pinned
from blixard.consensus.storage.raft.identity import Identity, read_identity
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.joining import attempt, staging
from blixard.daemon.joining import joiner as joiner_module
from blixard.daemon.joining.joiner import Joiner
from blixard.daemon.peers.certificate import renew_via_voter
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from blixard.schema.methods import BY_KEY, Kind
from blixard.security import enrolment, pki
from blixard.security.certificate_request import new_request
from blixard.security.certificates import new_key
from blixard.security.identity import local
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import certified_id, ensure_peer_key, id_of
from blixard.services.base.call import Call
from blixard.transport.endpoint import Endpoint
from tests.support.clusters.seed_node import SeedNode, node_settings, seed_node
from tests.support.network.response_dropping_proxy import response_dropping_proxy
from tests.support.programs.daemon import scratch_directory

HOST = "127.0.0.1:7102"


@pytest.fixture
async def first() -> AsyncIterator[SeedNode]:
    with scratch_directory() as root:
        async with seed_node(root) as created:
            yield created


def joiner(root: Path, name: str = "second", address: str = HOST) -> Joiner:
    (root / "data").mkdir(parents=True, exist_ok=True)
    return Joiner(node_settings(root, name, advertise_address=address), old_cluster_id="")


async def denied_events(first: SeedNode) -> list[AuditEvent]:
    """Return the audit events of refused calls."""
    trail = first.node.audit
    await asyncio.to_thread(trail.flush)
    return [
        event for event in await asyncio.to_thread(lambda: list(trail.read())) if event.code != "ok"
    ]


@pytest.mark.parametrize("transport", ["grpc", "https"])
async def test_joining_voter_receives_its_identity_and_keys(
    first: SeedNode, tmp_path: Path, transport: str
) -> None:
    token = await first.token()
    identity = await joiner(tmp_path).stage([first.address(transport)], token)
    data = tmp_path / "data"
    staging.commit(data)
    assert staging.complete(data)

    member = first.state.members["second"]
    assert (member.role, member.address, member.id) == (MemberRole.VOTER, HOST, identity.number)
    assert read_identity(data / "raft")[0] == Identity(  # type: ignore[index]
        cluster_id=first.state.cluster_id, node_id=identity.number, incarnation=1
    )
    founder_pki = Path(first.daemon.settings.node.data_dir, "pki")
    for name in ("ca.pem", "ca.key", "secrets.key"):
        assert (data / "pki" / name).read_bytes() == (founder_pki / name).read_bytes()
    own = first.state.members["founder"]
    assert [(member.name, member.id) for member in staging.initial_members(data)] == [
        ("founder", own.id)
    ]
    credentials = pki.ensure(
        data / "pki", identity=identity, names=["localhost"], now=datetime.now(UTC)
    )
    assert credentials.ca_fingerprint == first.ca_sha256
    joined = x509.load_pem_x509_certificate((data / "pki" / "node.pem").read_bytes())
    assert certified_id(joined) == id_of(ensure_peer_key(data / "pki"))


async def test_learner_does_not_receive_the_ca_key(first: SeedNode, tmp_path: Path) -> None:
    token = await first.token(role=MemberRole.LEARNER, uses=2)
    identity = await joiner(tmp_path).stage([first.address()], token)
    staging.commit(tmp_path / "data")
    staging.complete(tmp_path / "data")
    keys = tmp_path / "data" / "pki"
    assert {path.name for path in keys.iterdir()} == {
        *("ca.pem", "ca.key.with-voters", "node-name", "node.pem", "peer.key", "secrets.key")
    }
    credentials = pki.ensure(keys, identity=identity, names=["another"], now=datetime.now(UTC))
    assert (credentials.issue_reason, credentials.renewal_reason) == (
        "",
        "the host names or addresses changed",
    )


async def test_repeated_join_is_idempotent_and_uses_the_token_once(
    first: SeedNode, tmp_path: Path
) -> None:
    token = await first.token()
    original = await joiner(tmp_path).stage([first.address()], token)
    again = await joiner(tmp_path).stage([first.address("https")], token)
    assert original == again
    assert len(first.state.members) == 2
    assert first.state.enrolments[enrolment.parse(token).id].uses_left == 0
    # The reply is lost, and the token is revoked before the host retries.
    await first.commit(c.RevokeEnrolment(id=enrolment.parse(token).id))
    assert await joiner(tmp_path).stage([first.address()], token) == original


async def test_used_up_token_admits_no_other_host(first: SeedNode, tmp_path: Path) -> None:
    token = await first.token()
    await joiner(tmp_path / "a").stage([first.address()], token)
    with pytest.raises(BlixardError, match="is used up") as caught:
        await joiner(tmp_path / "b", "third").stage([first.address()], token)
    assert caught.value.code is Code.UNAUTHENTICATED
    assert sorted(first.state.members) == ["founder", "second"]
    assert any(event.resource == "member/third" for event in await denied_events(first))


async def test_bad_tokens_are_refused_and_recorded(first: SeedNode, tmp_path: Path) -> None:
    good, revoked = await first.token(), await first.token()
    expired = await first.token(valid_ms=-1)
    await first.commit(c.RevokeEnrolment(id=enrolment.parse(revoked).id))
    part = enrolment.parse(good)
    wrong = good.replace(part.secret, enrolment.parse(revoked).secret)
    for token, expected in (
        (revoked, "was revoked"),
        (expired, "has expired"),
        (wrong, "is unknown"),
    ):
        before = len(await denied_events(first))
        with pytest.raises(BlixardError, match=expected) as caught:
            await joiner(tmp_path).stage([first.address()], token)
        assert caught.value.code is Code.UNAUTHENTICATED
        assert len(await denied_events(first)) > before
    assert list(first.state.members) == ["founder"]


async def test_name_in_use_is_refused_until_the_member_is_removed(
    first: SeedNode, tmp_path: Path
) -> None:
    await joiner(tmp_path / "a").stage([first.address()], await first.token())
    token = await first.token()
    with pytest.raises(BlixardError, match="second is already a member"):
        await joiner(tmp_path / "b").stage([first.address()], token)
    member = first.state.members["second"]
    await first.commit(c.ChangeMember(name="second", role=MemberRole.LEARNER))
    await first.commit(c.RemoveMember(name="second", id=member.id))
    identity = await joiner(tmp_path / "b").stage([first.address()], token)
    assert identity.number != member.id


async def test_retried_join_is_refused_after_the_member_was_removed(
    first: SeedNode, tmp_path: Path
) -> None:
    token = await first.token(role=MemberRole.LEARNER)
    identity = await joiner(tmp_path).stage([first.address()], token)
    await first.commit(c.RemoveMember(name="second", id=identity.number))
    with pytest.raises(BlixardError, match="has since been removed"):
        await joiner(tmp_path).stage([first.address()], token)


async def test_host_with_large_clock_skew_is_refused(first: SeedNode, tmp_path: Path) -> None:
    token = await first.token()
    for off_ms, expected in ((-1_000_000, "behind the cluster's"), (1_000_000, "ahead of")):
        (tmp_path / expected / "data").mkdir(parents=True)
        settings = node_settings(tmp_path / expected, "second", advertise_address=HOST)
        host = Joiner(settings, old_cluster_id="", now_ms=lambda off=off_ms: unix_ms() + off)  # type: ignore[misc]
        with pytest.raises(BlixardError, match=expected):
            await host.stage([first.address()], token)
    assert list(first.state.members) == ["founder"]
    assert {event.code for event in await denied_events(first)} == {
        *("failed_precondition", "invalid_argument")
    }


async def call_rpc(first: SeedNode, token: str, key: str, request: object) -> object:
    """Make one call that is authenticated by a join token."""
    host, _, port = first.address().rpartition(":")
    transport = await open_pinned(host, int(port), pins=enrolment.parse(token).pins, token=token)
    try:
        return await transport.unary(BY_KEY[key], request, timeout=60)  # type: ignore[arg-type]
    finally:
        await transport.close()


async def test_join_is_refused_for_a_mismatched_name_or_an_old_feature_level(
    first: SeedNode,
) -> None:
    token = await first.token()
    request = r.JoinClusterRequest(
        name="second",
        address=HOST,
        certificate_request=new_request(new_key(), name="founder", names=["a"]).decode(),
        level=c.FEATURE_LEVEL,
        now_ms=unix_ms(),
    )
    with pytest.raises(BlixardError, match="is for 'founder', but the joining node is 'second'"):
        await call_rpc(first, token, "ClusterService/JoinCluster", request)
    older = new_request(new_key(), name="second", names=["a"]).decode()
    with pytest.raises(BlixardError, match="install the version that the other nodes run"):
        await call_rpc(
            first,
            token,
            "ClusterService/JoinCluster",
            replace(request, certificate_request=older, level=1),
        )


@pytest.mark.slow
async def test_join_token_authorizes_only_joining(first: SeedNode) -> None:
    token = await first.token()
    for key, method in BY_KEY.items():
        if method.kind is Kind.UNARY and key != "ClusterService/JoinCluster":
            with pytest.raises(BlixardError) as caught:
                await call_rpc(first, token, key, method.request())
            assert caught.value.code is Code.PERMISSION_DENIED, key


async def test_join_token_is_refused_for_http_pages_and_grpc_health(first: SeedNode) -> None:
    token, ca = await first.token(), Path(first.daemon.settings.node.data_dir, "ca.pem")
    context = ssl.create_default_context(cafile=ca)
    bearer = {"Authorization": f"Bearer {token}"}
    async with aiohttp.ClientSession(headers=bearer) as session:
        for page in ("/health", "/ready", "/metrics", "/openapi.json"):
            url = f"https://{first.address('https')}{page}"
            async with session.get(url, ssl=context) as reply:
                assert reply.status == 403, page
    credentials = grpc.ssl_channel_credentials(ca.read_bytes())
    async with grpc.aio.secure_channel(first.address(), credentials) as channel:
        check = channel.unary_unary("/grpc.health.v1.Health/Check")
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await check(b"", metadata=(("authorization", f"Bearer {token}"),))
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_man_in_the_middle_does_not_receive_the_token_secret(
    first: SeedNode, tmp_path: Path
) -> None:
    """The impostor has its own CA, and also appends the real CA certificate to its chain."""
    token, received = await first.token(), bytearray()
    impostor = pki.ensure(
        tmp_path / "pki",
        identity=NodeIdentity(cluster_id=first.state.cluster_id, name="founder", number=1),
        names=["127.0.0.1"],
        now=datetime.now(UTC),
    )
    real_ca = Path(first.daemon.settings.node.data_dir, "ca.pem").read_bytes()

    async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.extend(await reader.read(65536))
        writer.close()

    for extra_chain, code in ((b"", Code.UNAUTHENTICATED), (real_ca, Code.UNAVAILABLE)):
        for protocol in ("h2", "http/1.1"):
            impostor.node_file.write_bytes(impostor.key_pem + impostor.cert_pem + extra_chain)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(impostor.node_file)
            context.set_alpn_protocols([protocol])
            server = await asyncio.start_server(listen, "127.0.0.1", 0, ssl=context)
            port = server.sockets[0].getsockname()[1]
            with pytest.raises(BlixardError) as caught:
                await joiner(tmp_path).stage([f"127.0.0.1:{port}"], token)
            assert caught.value.code is code
            server.close()
            await server.wait_closed()
    assert not received
    assert list(first.state.members) == ["founder"]


async def test_next_address_is_tried_when_a_member_is_unreachable(
    first: SeedNode, tmp_path: Path
) -> None:
    unreachable = "127.0.0.1:1"
    token = await first.token()
    with pytest.raises(BlixardError, match=r"127\.0\.0\.1:1: ") as caught:
        await joiner(tmp_path).stage([unreachable], token)
    assert caught.value.code is Code.UNAVAILABLE
    assert (await joiner(tmp_path).stage([unreachable, first.address()], token)).name == "second"


async def test_next_address_is_tried_when_a_member_stops_responding(
    first: SeedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, _, port = first.address().rpartition(":")
    async with response_dropping_proxy(int(port)) as proxy:

        async def open_then_drop_responses(host: str, port: int, **how: Any) -> Endpoint:
            opened = await open_pinned(host, port, **how)
            if port == proxy.port:
                proxy.drop_responses()
            return opened

        monkeypatch.setattr(joiner_module, "open_pinned", open_then_drop_responses)
        monkeypatch.setattr(joiner_module, "_JOIN_TIMEOUT_SECONDS", 3.0)
        addresses = [f"127.0.0.1:{proxy.port}", first.address()]
        assert (await joiner(tmp_path).stage(addresses, await first.token())).name == "second"


async def test_refused_join_attempt_is_discarded(first: SeedNode, tmp_path: Path) -> None:
    token = await first.token()
    with pytest.raises(BlixardError, match="founder is already a member"):
        await joiner(tmp_path, "founder").stage([first.address()], token)
    assert not (tmp_path / "data" / attempt.DIRECTORY).exists()


async def test_voter_renews_the_certificate_of_a_learner(first: SeedNode, tmp_path: Path) -> None:
    token = await first.token(role=MemberRole.LEARNER)
    identity = await joiner(tmp_path).stage([first.address()], token)
    staging.commit(tmp_path / "data")
    staging.complete(tmp_path / "data")
    keys, now = tmp_path / "data" / "pki", datetime.now(UTC)

    async def call_rpc(request: r.RenewCertificateRequest, caller: str = "second") -> Any:
        """Call as the peer listener does, which takes the caller's name from the certificate."""
        method = BY_KEY["ClusterService/RenewCertificate"]
        call = Call(
            method=method, request=request, principal=local(), transport="peer", entry_node=caller
        )
        return await first.runtime.pipeline.unary(call)

    before = pki.ensure(keys, identity=identity, names=["renamed"], now=now)
    assert before.renewal_reason
    after = await renew_via_voter(keys, identity=identity, names=["renamed"], call_voter=call_rpc)
    assert (after.renewal_reason, after.has_ca_key, after.key_pem == before.key_pem) == (
        "",
        False,
        False,
    )
    assert (
        pki.ensure(keys, identity=identity, names=["renamed"], now=now).cert_pem == after.cert_pem
    )

    await first.commit(c.ChangeMember(name="second", role=MemberRole.VOTER))
    assert (
        await renew_via_voter(keys, identity=identity, names=["renamed"], call_voter=call_rpc)
    ).has_ca_key

    for caller, expected in (
        ("", "only nodes of the cluster"),
        ("founder", "is for 'second', but was sent by founder"),
    ):
        with pytest.raises(BlixardError, match=expected) as caught:
            await renew_via_voter(
                keys,
                identity=identity,
                names=["a"],
                call_voter=lambda q, a=caller: call_rpc(q, a),  # type: ignore[misc]
            )
        assert caught.value.code is Code.PERMISSION_DENIED


async def test_renewal_needs_a_fresh_token_and_the_peer_key(
    first: SeedNode, tmp_path: Path
) -> None:
    addresses, data = [first.address()], tmp_path / "data"
    spent = await first.token(role=MemberRole.AGENT)
    identity = await joiner(tmp_path).stage(addresses, spent)
    staging.commit(data)
    staging.complete(data)
    (data / "pki/node-name").unlink()
    before, token = (data / "pki/node.pem").read_bytes(), await first.token()
    for name, presented, message in (
        ("second", spent, "is used up"),
        ("second", await first.token(role=MemberRole.AGENT, uses=2), "for several hosts"),
        ("founder", token, "does not have the peer key of founder"),
        ("third", token, "no member third"),
    ):
        with pytest.raises(BlixardError, match=message):
            await joiner(tmp_path, name).renew(addresses, presented)
    assert sum(event.count for event in await denied_events(first)) == 4
    assert (data / "pki/node.pem").read_bytes() == before

    with pytest.raises(BlixardError, match="name another node"):
        await joiner(tmp_path).renew([], token)
    assert await joiner(tmp_path).renew(addresses, token) == identity
    assert (data / "pki/node.pem").read_bytes() != before
    with pytest.raises(BlixardError, match="was revoked"):
        await joiner(tmp_path).renew(addresses, token)
