"""A certificate that becomes due while the daemon runs is replaced on its listeners."""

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


def never(error: BaseException) -> None:
    raise error


def never_adopted(_: NodeCredentials) -> None:
    raise AssertionError("there is no other certificate")


async def no_issuer() -> NodeCredentials:
    raise BlixardError(Code.UNAVAILABLE, "there is no other member that could issue one")


renewal_of = partial(
    CertificateRenewer, on_failure=never, request_from_voter=no_issuer, is_voter=lambda: False
)


def never_refused(reason: str) -> None:
    raise AssertionError("members call over QUIC, which is off")


async def never_answered(*_: object) -> None:
    raise AssertionError("members call over QUIC, which is off")


class Clock:
    """Credentials as they are at a time of the test's choosing."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.now = NOW
        self.broken = False

    def ensure(self, *, anew: bool = False) -> NodeCredentials:
        if self.broken:
            raise BlixardError(Code.UNAVAILABLE, "no space left on device")
        return ensure(
            self._directory / "pki",
            identity=NodeIdentity(cluster_id="c1", name="n1", number=1),
            names=("localhost",),
            now=self.now,
            force_renewal=anew,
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


async def shown(listeners: Listeners) -> list[int]:
    """The serial numbers of the certificates that HTTPS and gRPC present."""
    serials = []
    for wire in ("https", "grpc"):
        host, _, port = listeners.addresses[wire].rpartition(":")
        pem = await asyncio.to_thread(ssl.get_server_certificate, (host, int(port)))
        serials.append(x509.load_pem_x509_certificate(pem.encode()).serial_number)
    return serials


async def test_a_certificate_that_becomes_due_is_replaced(
    listeners: Listeners, tmp_path: Path
) -> None:
    clock = Clock(tmp_path)
    first = clock.ensure()
    admission = Admission(
        NodeIdentity(cluster_id="c1", name="n1", number=1),
        incarnation=1,
        is_member=lambda *_: False,
        on_refusal=never_refused,
    )
    await listeners.open(first, admission, never_answered)
    renewal = renewal_of(first, clock.ensure, listeners.update_credentials)
    before = await shown(listeners)
    assert before[0] == before[1]
    await renewal.check()
    assert await shown(listeners) == before, "nothing was due"

    clock.now = NOW + timedelta(days=300)
    clock.broken = True
    await renewal.check()
    assert await shown(listeners) == before, "it could not be written, and serving goes on"
    clock.broken = False
    await renewal.check()
    after = await shown(listeners)
    assert after[0] == after[1] != before[0]


async def test_it_looks_by_itself_until_it_is_closed(tmp_path: Path) -> None:
    clock, adopted = Clock(tmp_path), asyncio.Event()
    first = clock.ensure()
    clock.now = NOW + timedelta(days=300)
    loop = asyncio.get_running_loop()
    renewal = renewal_of(
        first,
        clock.ensure,
        lambda _: loop.call_soon_threadsafe(adopted.set),
        every_seconds=0.01,
    )
    renewal.start()
    async with asyncio.timeout(60):
        await adopted.wait()
    await renewal.close()


async def test_it_is_renewed_on_request_for_all_who_ask_and_whoever_goes(tmp_path: Path) -> None:
    clock, adopted = Clock(tmp_path), list[NodeCredentials]()
    first = clock.ensure()
    renewal = renewal_of(first, clock.ensure, adopted.append)
    gone = start_task(renewal.renew())
    others = [start_task(renewal.renew()) for _ in range(2)]
    await asyncio.sleep(0)  # all have asked
    gone.cancel()
    second, again = [await other for other in others]
    assert second is again is renewal.current
    assert adopted == [second]
    assert second.cert_pem != first.cert_pem
    assert second.node_file.read_bytes().startswith(second.key_pem)

    clock.broken = True
    with pytest.raises(BlixardError, match="no space left"):
        await renewal.renew()
    assert (renewal.current, adopted) == (second, [second])
    await renewal.close()


async def test_who_waits_for_another_member_hears_of_the_end(tmp_path: Path) -> None:
    clock, asked = Clock(tmp_path), asyncio.Event()
    first = clock.ensure()
    (tmp_path / "pki" / authority.KEY).rename(tmp_path / "pki" / authority.NO_KEY_MARKER)

    async def silent() -> NodeCredentials:
        asked.set()
        await asyncio.Event().wait()
        raise AssertionError("the event was never set")

    alone = renewal_of(first, clock.ensure, never_adopted)
    with pytest.raises(BlixardError, match="no other member"):
        await alone.renew()
    renewal = renewal_of(first, clock.ensure, never_adopted, ask=silent)
    async with asyncio.timeout(60):
        waiting = start_task(renewal.renew())
        await asked.wait()
        await renewal.close()
        with pytest.raises(BlixardError, match="is stopping"):
            await waiting


async def test_a_full_disk_does_not_end_the_daemon(tmp_path: Path) -> None:
    async with seed_node(tmp_path) as first:
        (tmp_path / "data" / ".ca.pem.new").mkdir()  # in the way of every write
        renewal = first.runtime.node_ctx.cluster_ports.certificates
        assert isinstance(renewal, CertificateRenewer)
        await renewal.check()
        (tmp_path / "data" / "ca.pem").unlink()
        with pytest.raises(BlixardError, match="cannot write the CA"):
            await renewal.renew()


async def test_a_certificate_of_a_clock_that_was_ahead_is_replaced_when_that_is_set_right(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.daemon.peers.certificate_renewal.VOTER_CHECK_SECONDS", 0.01)
    clock = Clock(tmp_path)
    clock.ensure()  # makes the CA
    clock.now = NOW + timedelta(days=40)
    first, adopted = clock.ensure(anew=True), asyncio.Event()
    renewal = renewal_of(
        first,
        clock.ensure,
        lambda _: adopted.set(),
        now_ms=lambda: int(clock.now.timestamp() * 1000),
    )
    renewal.start()
    await asyncio.sleep(0)  # it looks at the clock for the first time
    clock.now = NOW
    async with asyncio.timeout(60):
        await adopted.wait()
    await renewal.close()
    assert x509.load_pem_x509_certificate(renewal.current.cert_pem).not_valid_before_utc <= NOW


def test_what_a_clock_issues_that_is_days_ahead_is_good_for_the_others(tmp_path: Path) -> None:
    clock = Clock(tmp_path)
    clock.ensure()  # makes the CA
    clock.now = NOW + timedelta(days=7)
    issued = x509.load_pem_x509_certificate(clock.ensure(anew=True).cert_pem)
    assert issued.not_valid_before_utc <= NOW
