"""Fallback: latency added to the first and tenth call after the preferred transport fails.

One member calls another as daemons do, over QUIC and gRPC with certificates. Either the preferred
transport's listener closes cleanly, or the network suddenly drops all datagrams, while the
connection is busy or idle. Figures are relative to the median call on the fallback transport. Each
run uses new members.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

from bench.report import Progress, Report, Target
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.transport import ServiceGroup, TransportKind, TransportMode
from blixard.observability.metrics import Metrics
from blixard.schema.methods import method
from blixard.security.principal import Principal
from blixard.services.base.call import Call
from blixard.transport.admission import Admission
from blixard.transport.calls import null_observer
from blixard.transport.limits import Limits
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.members import QuicPeers
from blixard.transport.strategy.link import ProbeTimeouts
from blixard.transport.strategy.peers import PeerRouter
from blixard.transport.strategy.rules import Rules
from tests.support.network.udp_relay import UdpRelay
from tests.support.security.member_certificates import authority, member
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.grpc.peer.harness import Net

HOST = "127.0.0.1"
CALLS = 10
WARM_UP_CALLS = 50
IDLE_SECONDS = ProbeTimeouts().fresh_seconds + 0.5
FIRST_SECONDS_MAX = 1.5
TENTH_MS_MAX = 2.0
GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
LIST = Call(
    method=method("VmService", "ListVms"),
    request=r.ListVmsRequest(),
    principal=Principal(kind="token", name="bench", role=Role.VIEWER),
    transport="http",
)


@dataclass
class Pair:
    """Two members. `peers` forwards calls from the first to the second."""

    peers: PeerRouter
    relay: UdpRelay
    close_quic: Callable[[], Awaitable[None]]
    close_grpc: Callable[[], Awaitable[None]]


Fault = Callable[[Pair], Awaitable[None]]


async def _close_quic(pair: Pair) -> None:
    await pair.close_quic()


async def _drop_datagrams(pair: Pair) -> None:
    pair.relay.drop_all = True


async def _drop_datagrams_when_idle(pair: Pair) -> None:
    await asyncio.sleep(IDLE_SECONDS)
    pair.relay.drop_all = True


async def _close_grpc(pair: Pair) -> None:
    await pair.close_grpc()


CASES: dict[str, tuple[TransportKind, Fault]] = {
    "quic_closed": (IROH, _close_quic),
    "quic_silent": (IROH, _drop_datagrams),
    "quic_silent_idle": (IROH, _drop_datagrams_when_idle),
    "grpc_closed": (GRPC, _close_grpc),
}


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 3 if quick else 15  # a single call is noisy, so use many rounds
    results: dict[str, object] = {}
    targets = []
    for name, (preferred, breaks) in CASES.items():
        taken = []
        for number in range(rounds):
            taken.append(asyncio.run(_measure(preferred, breaks)))
            progress(f"{name}, round {number}: {taken[-1][0]:.2f} ms added to the first call")
        first, tenth = (statistics.median(column) for column in zip(*taken, strict=True))
        results |= {f"{name}_first_added_ms": first, f"{name}_tenth_added_ms": tenth}
        targets += [
            Target(
                what=f"{name}: seconds added to the first call",
                value=first / 1000,
                op="<=",
                target=FIRST_SECONDS_MAX,
            ),
            Target(
                what=f"{name}: milliseconds added to the tenth call",
                value=tenth,
                op="<=",
                target=TENTH_MS_MAX,
            ),
        ]
    return Report(name="fallback", runs=rounds, results=results, targets=tuple(targets))


async def _measure(preferred: TransportKind, fault: Fault) -> tuple[float, float]:
    """Return the milliseconds added to the first and to the tenth call."""
    other = IROH if preferred is GRPC else GRPC
    async with _pair(other) as pair:
        usual = statistics.median([await _time_call(pair) for _ in range(WARM_UP_CALLS)])
    async with _pair(preferred) as pair:
        for _ in range(WARM_UP_CALLS):
            await _time_call(pair)
        await fault(pair)
        taken = [await _time_call(pair) for _ in range(CALLS)]
    return taken[0] - usual, taken[-1] - usual


async def _time_call(pair: Pair) -> float:
    begun = time.perf_counter()
    await pair.peers.unary(2, LIST)
    return (time.perf_counter() - begun) * 1000


@asynccontextmanager
async def _pair(preferred: TransportKind) -> AsyncIterator[Pair]:
    net, dispatcher, me = Net(), ScriptedDispatcher(), member(2)
    admission = Admission(me, incarnation=1, is_member=lambda *_: True, on_refusal=lambda _: None)
    server = CallServer(
        dispatcher,
        QuicAuthenticator(dispatcher, admission).admit,
        observer=null_observer,
        limits=Limits(),
    )
    engine = QuicEngine(authority().issue(me))
    port = await engine.listen(HOST, 0, alpns=tuple(ALPNS.values()), accept=server.accept)
    async with net.node(1) as here, net.node(2) as remote, UdpRelay(port) as relay:
        remote.wire.serve(dispatcher)
        quic = QuicPeers(
            member(1),
            authority().issue(member(1)),
            incarnation=1,
            address=f"{HOST}:{net.ports[1]}",
            find_address=lambda _: f"{HOST}:{relay.port}",
        )
        peers = PeerRouter(
            Rules(
                mode=TransportMode.DUAL,
                prefer_iroh_for=frozenset(ServiceGroup if preferred is IROH else ()),
            ),
            {GRPC: here.wire.forwarder, IROH: quic},
            name_of=str,
            metrics=Metrics(version="1", node="n1").transports,
        )
        try:
            yield Pair(peers, relay, engine.close, lambda: remote.wire.close(0.0))
        finally:
            await peers.close()
            await quic.close()
            await engine.close()
