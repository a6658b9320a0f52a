"""The server process and the clients for bench.transport.rpc."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

import grpc
import uvloop

from blixard.model.base import Value
from blixard.model.requests import RenewCertificateReply, RenewCertificateRequest
from blixard.schema.methods import method
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.admission import Admission
from blixard.transport.calls import Origin, authenticate, null_observer
from blixard.transport.endpoint import Endpoint
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.grpc.handlers import MethodHandlers
from blixard.transport.limits import Limits
from blixard.transport.quic.alpn_protocols import ALPNS
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.ports import PeerAddress
from tests.support.security.certificates import Certificates, certificates
from tests.support.security.member_certificates import authority, member
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher

HOST = "127.0.0.1"
CALL_BYTES = 300
CALL = method("ClusterService", "RenewCertificate")  # one string each way
REQUEST = RenewCertificateRequest(certificate_request="a" * CALL_BYTES)
REPLY = RenewCertificateReply(certificate="b" * CALL_BYTES)


class Server(NamedTuple):
    """The server's ports and PID."""

    grpc: int
    grpcio: int
    quic: int
    pid: int


class _FixedReplyDispatcher(ScriptedDispatcher):
    """Replies immediately."""

    async def unary(self, call: Call) -> Value:
        return REPLY


@contextmanager
def run_server() -> Iterator[Server]:
    """Run a server with Blixard's gRPC and QUIC transports, and grpcio's own server."""
    context = get_context("spawn")
    ready, sender = context.Pipe(duplex=False)
    shown = authority().issue(member(1)), certificates()
    process = context.Process(target=_serve, args=(*shown, sender), daemon=True)
    process.start()
    try:
        ports = ready.recv()
        assert process.pid is not None
        yield Server(*ports, process.pid)
    finally:
        process.kill()
        process.join()


@asynccontextmanager
async def clients(server: Server) -> AsyncIterator[Mapping[str, Endpoint]]:
    """Yield a client for each transport, all with the same token."""
    engine = QuicEngine(authority().issue(member(2)))
    connections = ConnectionPool(engine, PeerAddress(HOST, server.quic), server_name=member(1).host)
    made: dict[str, Endpoint] = {
        "grpc": GrpcClient.tls(HOST, server.grpc, token=TOKEN, ca=certificates().ca),
        "grpcio": GrpcClient.tls(HOST, server.grpcio, token=TOKEN, ca=certificates().ca),
        "quic": QuicClient(connections, token=TOKEN),
    }
    try:
        yield made
    finally:
        for client in made.values():
            await client.close()
        await engine.close()


def _serve(credentials: NodeCredentials, pem: Certificates, ready: Connection) -> None:
    sys.stdin.close()
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_serve_all_transports(credentials, pem, ready))


async def _serve_all_transports(
    credentials: NodeCredentials, pem: Certificates, ready: Connection
) -> None:
    dispatcher = _FixedReplyDispatcher()
    blixard = GrpcServer(dispatcher)
    ours_port = await blixard.listen_tls(HOST, 0, certificate=pem.server, key=pem.key)
    library = grpc.aio.server()
    methods = MethodHandlers(
        dispatcher, partial(_identify_caller, dispatcher), observer=null_observer, limits=Limits()
    )
    library.add_generic_rpc_handlers((methods,))
    theirs_port = library.add_secure_port(
        f"{HOST}:0", grpc.ssl_server_credentials([(pem.key, pem.server)])
    )
    await library.start()
    admission = Admission(
        member(1), incarnation=1, is_member=lambda *_: True, on_refusal=lambda _: None
    )
    quic = CallServer(dispatcher, QuicAuthenticator(dispatcher, admission).admit)
    engine = QuicEngine(credentials)
    alpns = tuple(ALPNS.values())
    quic_port = await engine.listen(HOST, 0, alpns=alpns, accept=quic.accept)
    ready.send((ours_port, theirs_port, quic_port))
    await asyncio.Event().wait()


def _identify_caller(dispatcher: Dispatcher, context: Any) -> Origin:
    token = dict(context.invocation_metadata()).get("authorization")
    return Origin(authenticate(dispatcher, token))
