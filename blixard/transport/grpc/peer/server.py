"""The listener for other nodes. Serves peer streams, including Raft's, and forwarded API calls.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, nullcontext
from functools import partial
from typing import Any

import grpc
import structlog

from blixard.aiokit.blocking import in_thread
from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.certificate import ServerCertificate
from blixard.transport.grpc.handlers import abort
from blixard.transport.grpc.peer import agent_streams, proposer, snapshots
from blixard.transport.grpc.peer.channels import ADDRESS_KEY, KEEPALIVE_OPTIONS
from blixard.transport.grpc.peer.exclusive_calls import ExclusiveCalls
from blixard.transport.grpc.peer.frames import BatchAssembler
from blixard.transport.grpc.peer.guard import MembershipGuard
from blixard.transport.grpc.peer.handshakes import HandshakeTracker
from blixard.transport.grpc.peer.segment_size import limit_segment_size
from blixard.transport.grpc.peer.stream import SERVICE
from blixard.transport.grpc.serving import RunningCalls, bind_port, send_headers
from blixard.transport.grpc.window import WINDOW_OPTIONS
from blixard.transport.peer_streams import (
    ACCEPTED,
    FOLLOW,
    IMAGE,
    MESSAGES,
    PROPOSE,
    PURPOSES,
    READ_INDEX,
    REPLICATION,
    SNAPSHOT,
    StreamHandler,
    WriteFrame,
)

_HANDLER_ATTRIBUTES = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
"""The attributes of grpc.RpcMethodHandler that can hold its function, by streaming mode."""

_log = structlog.get_logger(__name__)


class PeerServer(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Serves only cluster members: `guard` checks every call first.

    :param on_contact: called with (number, address) when a node opens a stream to send Raft
        messages (MESSAGES) or to copy the log (FOLLOW).
    """

    def __init__(self, guard: MembershipGuard, *, on_contact: Callable[[int, str], None]) -> None:
        self._guard = guard
        self._on_contact = on_contact
        self._handshakes = HandshakeTracker(guard.record_unauthenticated)
        self._exclusive_calls = ExclusiveCalls()
        self._inbox: Inbox
        self._api: Any = None
        self._certificate = ServerCertificate()
        self._server: Any = None
        self._calls = RunningCalls()
        self._loop = asyncio.get_running_loop()
        self._stream_handlers: dict[str, StreamHandler] = {
            MESSAGES: self._serve_messages,
            PROPOSE: self._serve_proposals,
            SNAPSHOT: self._serve_snapshot,
            FOLLOW: self._serve_follow,
            READ_INDEX: self._serve_read_index,
        }

    async def listen(self, address: str, inbox: Inbox) -> int:
        """Start listening and return the port, which the kernel chooses if the given port is 0.

        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        self._inbox = inbox
        credentials = self._certificate.credentials(
            require_client_auth=True, on_handshake=self._on_handshake
        )
        server = grpc.aio.server(
            options=(
                ("grpc.so_reuseport", 0),
                ("grpc.enable_retries", 0),
                # The forwarding node has already checked the message size.
                ("grpc.max_receive_message_length", -1),
                ("grpc.max_send_message_length", -1),
                *KEEPALIVE_OPTIONS,
                *WINDOW_OPTIONS,
            )
        )
        server.add_generic_rpc_handlers((self._calls, self))
        port = bind_port(address, lambda: server.add_secure_port(address, credentials))
        if not await in_thread(partial(limit_segment_size, port)):
            _log.warning("cannot limit the packet size of the listener for other nodes", port=port)
        await server.start()
        self._server = server
        return port

    def serve(self, api: Any) -> None:
        """Start serving API calls. `api` is a grpc.GenericRpcHandler."""
        self._api = api

    def serve_replication(self, handler: StreamHandler) -> None:
        """Start serving replication streams."""
        self._stream_handlers[REPLICATION] = handler

    def serve_images(self, handler: StreamHandler) -> None:
        """Start serving image streams."""
        self._stream_handlers[IMAGE] = handler

    def present(self, credentials: NodeCredentials) -> None:
        """Present this certificate on future connections."""
        self._certificate.replace(
            credentials.key_pem, credentials.cert_pem, credentials.ca_cert_pem
        )

    async def close(self, grace_seconds: float) -> None:
        """Stop accepting, let calls finish for `grace_seconds`, and cancel the rest."""
        self._handshakes.close()
        if self._server is not None:
            await self._server.stop(grace_seconds)
        await self._calls.wait()

    def service(self, details: Any) -> Any:
        """Return the handler for a path. Every handler checks membership first."""
        path: str = details.method
        purpose = path.removeprefix(SERVICE)
        if purpose != path and purpose in PURPOSES:
            return grpc.stream_stream_rpc_method_handler(self._peer_stream_handler(purpose))
        handler = None if self._api is None else self._api.service(details)
        return self._with_membership_check(
            handler or grpc.stream_stream_rpc_method_handler(self._reject_unknown_call)
        )

    @asynccontextmanager
    async def _admit(
        self, context: Any, *, response_streaming: bool
    ) -> AsyncIterator[NodeIdentity]:
        """Admit a node's call, and turn a BlixardError into the call's status."""
        self._handshakes.record_authenticated(context.peer())
        if response_streaming:
            await send_headers(context)
        try:
            async with self._guard.admit_call(context) as member:
                yield member
        except BlixardError as error:
            await abort(context, error)

    def _with_membership_check(self, handler: Any) -> Any:
        """Wrap an API handler in the membership check."""
        kind = next(kind for kind in _HANDLER_ATTRIBUTES if getattr(handler, kind) is not None)
        serve = getattr(handler, kind)

        async def checked_handler(request: Any, context: Any) -> Any:
            async with self._admit(context, response_streaming=handler.response_streaming):
                return await serve(request, context)

        return handler._replace(**{kind: checked_handler})

    def _peer_stream_handler(self, purpose: str) -> Any:
        """Return the handler for a peer stream.

        The handler is a coroutine rather than a generator, because grpc does not close generators.
        """

        async def call(frames: AsyncIterator[bytes], context: Any) -> None:
            async with self._admit(context, response_streaming=True) as member:
                metadata = dict(context.invocation_metadata() or ())
                address = str(metadata.get(ADDRESS_KEY, ""))
                await self.serve_stream(member.number, purpose, address, frames, context.write)

        return call

    async def serve_stream(
        self,
        member: int,
        purpose: str,
        address: str,
        frames: AsyncIterator[bytes],
        write: WriteFrame,
    ) -> None:
        """Implement `blixard.transport.peer_streams.ServeStream` for any transport.

        A new stream first ends the node's previous stream of the same purpose and waits for that
        stream to finish. Image and replication streams are exempt, because a node may have many of
        them open at once.
        """
        if purpose not in self._stream_handlers:
            raise BlixardError(
                Code.UNAVAILABLE, "this node is not serving requests yet", retry_after=1.0
            )
        exclusivity = (
            nullcontext()
            if purpose in (IMAGE, REPLICATION)
            else self._exclusive_calls.supersede((member, purpose))
        )
        async with exclusivity:
            if purpose in (MESSAGES, FOLLOW):
                self._on_contact(member, address)
            await write(ACCEPTED)
            async with aclosing(self._stream_handlers[purpose](member, frames)) as items:
                async for item in items:
                    await write(item)

    async def _serve_messages(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        assembler = BatchAssembler()
        async for frame in frames:
            if messages := assembler.add(frame):
                self._inbox.receive(member, messages)
        yield ACCEPTED

    async def _serve_proposals(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        async for frame in frames:
            yield await proposer.serve_proposals(self._inbox, frame)

    def _serve_snapshot(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        return snapshots.receive(self._inbox, member, frames)

    def _serve_follow(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        return agent_streams.serve_follow(self._inbox, member, frames)

    def _serve_read_index(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        return agent_streams.serve_read_index(self._inbox)

    async def _reject_unknown_call(self, _: Any, context: Any) -> None:
        error = (
            BlixardError(Code.UNAVAILABLE, "this node is not serving requests yet", retry_after=1.0)
            if self._api is None
            else BlixardError(Code.UNSUPPORTED, "this call is not supported between members")
        )
        await abort(context, error)

    def _on_handshake(self) -> None:
        """Record a new connection. Called on a grpc thread."""
        self._loop.call_soon_threadsafe(self._handshakes.record_started)
