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
from blixard.transport.calls import unobserved
from blixard.transport.limits import Limits
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.families import ALPNS
from blixard.transport.quic.members import QuicMembers
from blixard.transport.quic.visitors import Visitors
from blixard.transport.strategy.link import Patience
from blixard.transport.strategy.peers import StrategicPeers
from blixard.transport.strategy.rules import Rules
from tests.support.members import authority, member
from tests.support.scripted import ScriptedDispatcher
from tests.support.udp_relay import UdpRelay
from tests.transport.grpc.peer.rig import Net

HOST = "127.0.0.1"
CALLS = 10
WARM = 50
IDLE_SECONDS = Patience().fresh_seconds + 0.5
FIRST_SECONDS_MAX = 1.5
TENTH_MS_MAX = 2.0
GRPC, IROH = TransportKind.GRPC, TransportKind.IROH
LIST = Call(
    method=method("VmService", "ListVms"),
    request=r.ListVmsRequest(),
    principal=Principal(kind="token", name="bench", role=Role.VIEWER),
    wire="http",
)


@dataclass
class Pair:
    """Two members. `peers` forwards calls from the first to the second."""

    peers: StrategicPeers
    relay: UdpRelay
    close_quic: Callable[[], Awaitable[None]]
    close_grpc: Callable[[], Awaitable[None]]


Break = Callable[[Pair], Awaitable[None]]


async def _quic_ends(pair: Pair) -> None:
    await pair.close_quic()


async def _datagrams_lost(pair: Pair) -> None:
    pair.relay.silent = True


async def _datagrams_lost_when_idle(pair: Pair) -> None:
    await asyncio.sleep(IDLE_SECONDS)
    pair.relay.silent = True


async def _grpc_ends(pair: Pair) -> None:
    await pair.close_grpc()


CASES: dict[str, tuple[TransportKind, Break]] = {
    "quic_closed": (IROH, _quic_ends),
    "quic_silent": (IROH, _datagrams_lost),
    "quic_silent_idle": (IROH, _datagrams_lost_when_idle),
    "grpc_closed": (GRPC, _grpc_ends),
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


async def _measure(preferred: TransportKind, breaks: Break) -> tuple[float, float]:
    """Return the milliseconds added to the first and to the tenth call."""
    other = IROH if preferred is GRPC else GRPC
    async with _pair(other) as pair:
        usual = statistics.median([await _timed(pair) for _ in range(WARM)])
    async with _pair(preferred) as pair:
        for _ in range(WARM):
            await _timed(pair)
        await breaks(pair)
        taken = [await _timed(pair) for _ in range(CALLS)]
    return taken[0] - usual, taken[-1] - usual


async def _timed(pair: Pair) -> float:
    begun = time.perf_counter()
    await pair.peers.unary(2, LIST)
    return (time.perf_counter() - begun) * 1000


@asynccontextmanager
async def _pair(preferred: TransportKind) -> AsyncIterator[Pair]:
    net, dispatcher, me = Net(), ScriptedDispatcher(), member(2)
    admission = Admission(me, incarnation=1, admits=lambda *_: True, on_refusal=lambda _: None)
    server = CallServer(
        dispatcher, Visitors(dispatcher, admission).admit, observer=unobserved, limits=Limits()
    )
    engine = QuicEngine(authority().issue(me))
    port = await engine.listen(HOST, 0, alpns=tuple(ALPNS.values()), accept=server.accept)
    async with net.node(1) as here, net.node(2) as remote, UdpRelay(port) as relay:
        remote.wire.serve(dispatcher)
        quic = QuicMembers(
            member(1),
            authority().issue(member(1)),
            incarnation=1,
            address=f"{HOST}:{net.ports[1]}",
            find=lambda _: f"{HOST}:{relay.port}",
        )
        peers = StrategicPeers(
            Rules(
                mode=TransportMode.DUAL,
                prefer_iroh_for=frozenset(ServiceGroup if preferred is IROH else ()),
            ),
            {GRPC: here.wire.forwarder, IROH: quic},
            name=str,
            metrics=Metrics(version="1", node="n1").transports,
        )
        try:
            yield Pair(peers, relay, engine.close, lambda: remote.wire.close(0.0))
        finally:
            await peers.close()
            await quic.close()
            await engine.close()
