"""A certificate that becomes due for renewal is replaced on the running listeners."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509

from blixard.config import settings as s
from blixard.daemon.listeners import Listeners
from blixard.daemon.peers.certificate_renewal import CertificateRenewer
from blixard.model.errors import BlixardError, Code
from blixard.observability.metrics import Metrics
from blixard.security import authority
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials, ensure
from blixard.transport.admission import Admission
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.clusters.seed_node import seed_node
from tests.support.tasks import start_task

NOW = datetime.now(UTC)


def reraise(error: BaseException) -> None:
    raise error


def never_adopted(_: NodeCredentials) -> None:
    raise AssertionError("unexpected new certificate")


async def no_issuer() -> NodeCredentials:
    raise BlixardError(Code.UNAVAILABLE, "there is no other member that could issue one")


new_renewer = partial(
    CertificateRenewer, on_failure=reraise, request_from_voter=no_issuer, is_voter=lambda: False
)


def never_refused(reason: str) -> None:
    raise AssertionError("unexpected peer call: QUIC is disabled")


async def never_answered(*_: object) -> None:
    raise AssertionError("unexpected peer call: QUIC is disabled")


class CredentialSource:
    """Issues credentials at a time that the test sets."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.now = NOW
        self.broken = False

    def ensure(self, *, force_new: bool = False) -> NodeCredentials:
        if self.broken:
            raise BlixardError(Code.UNAVAILABLE, "no space left on device")
        return ensure(
            self._directory / "pki",
            identity=NodeIdentity(cluster_id="c1", name="n1", number=1),
            names=("localhost",),
            now=self.now,
            force_renewal=force_new,
        )


@pytest.fixture
async def listeners(tmp_path: Path) -> AsyncIterator[Listeners]:
    node = InProcessNode(tmp_path / "node")
    await node.start()
    settings = s.Settings(
        node=s.Node(name="n1", data_dir=str(tmp_path), run_dir=str(tmp_path)),
        transport=s.Transport(
            grpc=s.Grpc(bind_address="127.0.0.1:0", unix_socket=str(tmp_path / "g")),
            http=s.Http(bind_address="127.0.0.1:0", unix_socket=str(tmp_path / "h")),
        ),
    )
    metrics = Metrics(version="1", node="n1")
    opened = Listeners(settings, node.pipeline, metrics)
    yield opened
    await opened.close()
    await node.stop()


async def served_serials(listeners: Listeners) -> list[int]:
    """The serial numbers of the certificates that HTTPS and gRPC present."""
    serials = []
    for transport in ("https", "grpc"):
        host, _, port = listeners.addresses[transport].rpartition(":")
        pem = await asyncio.to_thread(ssl.get_server_certificate, (host, int(port)))
        serials.append(x509.load_pem_x509_certificate(pem.encode()).serial_number)
    return serials


async def test_a_certificate_that_becomes_due_is_replaced(
    listeners: Listeners, tmp_path: Path
) -> None:
    source = CredentialSource(tmp_path)
    first = source.ensure()
    admission = Admission(
        NodeIdentity(cluster_id="c1", name="n1", number=1),
        incarnation=1,
        is_member=lambda *_: False,
        on_refusal=never_refused,
    )
    await listeners.open(first, admission, never_answered)
    renewal = new_renewer(first, source.ensure, listeners.update_credentials)
    before = await served_serials(listeners)
    assert before[0] == before[1]
    await renewal.check()
    assert await served_serials(listeners) == before, "nothing was due"

    source.now = NOW + timedelta(days=300)
    source.broken = True
    await renewal.check()
    assert await served_serials(listeners) == before, (
        "the write failed, so the old certificate is served"
    )
    source.broken = False
    await renewal.check()
    after = await served_serials(listeners)
    assert after[0] == after[1] != before[0]


async def test_renewer_checks_periodically_until_closed(tmp_path: Path) -> None:
    source, adopted = CredentialSource(tmp_path), asyncio.Event()
    first = source.ensure()
    source.now = NOW + timedelta(days=300)
    loop = asyncio.get_running_loop()
    renewal = new_renewer(
        first,
        source.ensure,
        lambda _: loop.call_soon_threadsafe(adopted.set),
        interval_seconds=0.01,
    )
    renewal.start()
    async with asyncio.timeout(60):
        await adopted.wait()
    await renewal.close()


async def test_concurrent_requests_share_one_renewal_despite_a_cancellation(tmp_path: Path) -> None:
    source, adopted = CredentialSource(tmp_path), list[NodeCredentials]()
    first = source.ensure()
    renewal = new_renewer(first, source.ensure, adopted.append)
    cancelled = start_task(renewal.renew())
    others = [start_task(renewal.renew()) for _ in range(2)]
    await asyncio.sleep(0)  # let all tasks send their requests
    cancelled.cancel()
    second, again = [await other for other in others]
    assert second is again is renewal.current
    assert adopted == [second]
    assert second.cert_pem != first.cert_pem
    assert second.node_file.read_bytes().startswith(second.key_pem)

    source.broken = True
    with pytest.raises(BlixardError, match="no space left"):
        await renewal.renew()
    assert (renewal.current, adopted) == (second, [second])
    await renewal.close()


async def test_renewal_that_waits_for_a_voter_fails_on_shutdown(tmp_path: Path) -> None:
    source, asked = CredentialSource(tmp_path), asyncio.Event()
    first = source.ensure()
    (tmp_path / "pki" / authority.KEY).rename(tmp_path / "pki" / authority.NO_KEY_MARKER)

    async def never_replies() -> NodeCredentials:
        asked.set()
        await asyncio.Event().wait()
        raise AssertionError("the event was never set")

    without_issuer = new_renewer(first, source.ensure, never_adopted)
    with pytest.raises(BlixardError, match="no other member"):
        await without_issuer.renew()
    renewal = new_renewer(first, source.ensure, never_adopted, request_from_voter=never_replies)
    async with asyncio.timeout(60):
        waiting = start_task(renewal.renew())
        await asked.wait()
        await renewal.close()
        with pytest.raises(BlixardError, match="is stopping"):
            await waiting


async def test_full_disk_does_not_stop_the_daemon(tmp_path: Path) -> None:
    async with seed_node(tmp_path) as first:
        (tmp_path / "data" / ".ca.pem.new").mkdir()  # makes every write fail
        renewal = first.runtime.node_ctx.cluster_ports.certificates
        assert isinstance(renewal, CertificateRenewer)
        await renewal.check()
        (tmp_path / "data" / "ca.pem").unlink()
        with pytest.raises(BlixardError, match="cannot write the CA"):
            await renewal.renew()


async def test_future_dated_certificate_is_replaced_when_the_clock_is_corrected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.daemon.peers.certificate_renewal.VOTER_CHECK_SECONDS", 0.01)
    source = CredentialSource(tmp_path)
    source.ensure()  # creates the CA
    source.now = NOW + timedelta(days=40)
    first, adopted = source.ensure(force_new=True), asyncio.Event()
    renewal = new_renewer(
        first,
        source.ensure,
        lambda _: adopted.set(),
        now_ms=lambda: int(source.now.timestamp() * 1000),
    )
    renewal.start()
    await asyncio.sleep(0)  # let the renewer read the clock once
    source.now = NOW
    async with asyncio.timeout(60):
        await adopted.wait()
    await renewal.close()
    assert x509.load_pem_x509_certificate(renewal.current.cert_pem).not_valid_before_utc <= NOW


def test_certificate_from_a_clock_a_week_ahead_is_valid_on_other_nodes(tmp_path: Path) -> None:
    source = CredentialSource(tmp_path)
    source.ensure()  # creates the CA
    source.now = NOW + timedelta(days=7)
    issued = x509.load_pem_x509_certificate(source.ensure(force_new=True).cert_pem)
    assert issued.not_valid_before_utc <= NOW
