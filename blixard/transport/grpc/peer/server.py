"""The listener for the other members: Raft, and calls of the API that this node is to carry out."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, nullcontext
from typing import Any

import grpc

from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.transport.grpc.certificate import ShownCertificate
from blixard.transport.grpc.handlers import abort
from blixard.transport.grpc.peer import following, proposing, snapshots
from blixard.transport.grpc.peer.channels import ADDRESS_KEY, KEEPALIVE_OPTIONS
from blixard.transport.grpc.peer.frames import Joiner
from blixard.transport.grpc.peer.guard import Guard
from blixard.transport.grpc.peer.handshakes import Handshakes
from blixard.transport.grpc.peer.newest import Newest
from blixard.transport.grpc.peer.stream import SERVICE
from blixard.transport.grpc.window import WINDOW_OPTIONS
from blixard.transport.lines import (
    ACCEPTED,
    FOLLOW,
    IMAGE,
    MESSAGES,
    PROPOSE,
    PURPOSES,
    READ_INDEX,
    SNAPSHOT,
    STANDBY,
    Answers,
    Write,
)

_KINDS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
"""Where a grpc.RpcMethodHandler has its function, by what is streamed."""


class PeerServer(grpc.GenericRpcHandler):  # type: ignore[misc] # grpc has no types
    """Serves members alone: whatever is called, `guard` decides first.

    :param heard: told of (number, address) when a member begins to send messages, or to follow.
    """

    def __init__(self, guard: Guard, *, heard: Callable[[int, str], None]) -> None:
        self._guard = guard
        self._heard = heard
        self._handshakes = Handshakes(guard.unproved)
        self._newest = Newest()
        self._inbox: Inbox
        self._api: Any = None
        self._certificate = ShownCertificate()
        self._server: Any = None
        self._loop = asyncio.get_running_loop()
        self._answers: dict[str, Answers] = {
            MESSAGES: self._messages,
            PROPOSE: self._propose,
            SNAPSHOT: self._snapshot,
            FOLLOW: self._follow,
            READ_INDEX: self._read_index,
        }

    async def listen(self, address: str, inbox: Inbox) -> int:
        """Let members in. Returns the port, which the kernel chose where it was 0.

        :raises BlixardError: FAILED_PRECONDITION where the address cannot be had.
        """
        self._inbox = inbox
        credentials = self._certificate.credentials(callers_too=True, asked=self._begun)
        server = grpc.aio.server(
            options=(
                ("grpc.so_reuseport", 0),
                ("grpc.enable_retries", 0),
                # The node that was asked has looked at the length.
                ("grpc.max_receive_message_length", -1),
                ("grpc.max_send_message_length", -1),
                *KEEPALIVE_OPTIONS,
                *WINDOW_OPTIONS,
            )
        )
        server.add_generic_rpc_handlers((self,))
        port = _bound(address, lambda: server.add_secure_port(address, credentials))
        await server.start()
        self._server = server
        return port

    def serve(self, api: Any) -> None:
        """Carry out calls of the API from now on; `api` is a grpc.GenericRpcHandler."""
        self._api = api

    def serve_standbys(self, answers: Answers) -> None:
        """Answer members who want to send standby copies from now on."""
        self._answers[STANDBY] = answers

    def serve_images(self, answers: Answers) -> None:
        """Answer members who want images from now on."""
        self._answers[IMAGE] = answers

    def present(self, credentials: NodeCredentials) -> None:
        """Show this certificate on connections from now on."""
        self._certificate.show(credentials.key_pem, credentials.cert_pem, credentials.ca_cert_pem)

    async def close(self, grace_seconds: float) -> None:
        """Stop accepting, let calls finish for so long, cancel the rest."""
        if self._server is not None:
            await self._server.stop(grace_seconds)

    def service(self, details: Any) -> Any:
        """The handler of a path. Whatever it is, only a member gets there."""
        path: str = details.method
        purpose = path.removeprefix(SERVICE)
        if purpose != path and purpose in PURPOSES:
            return grpc.stream_stream_rpc_method_handler(self._line(purpose))
        handler = None if self._api is None else self._api.service(details)
        return self._guarded(handler or grpc.stream_stream_rpc_method_handler(self._nothing))

    @asynccontextmanager
    async def _admitted(self, context: Any, *, streams: bool) -> AsyncIterator[NodeIdentity]:
        """A member's call; what goes wrong is its answer."""
        self._handshakes.proved(context.peer())
        if streams:
            await _send_headers(context)
        try:
            async with self._guard.call(context) as member:
                yield member
        except BlixardError as error:
            await abort(context, error)

    def _guarded(self, handler: Any) -> Any:
        """A handler of the API, for members."""
        kind = next(kind for kind in _KINDS if getattr(handler, kind) is not None)
        answer = getattr(handler, kind)

        async def admitted(request: Any, context: Any) -> Any:
            async with self._admitted(context, streams=handler.response_streaming):
                return await answer(request, context)

        return handler._replace(**{kind: admitted})

    def _line(self, purpose: str) -> Any:
        """A call that is a line. A coroutine, since grpc closes no generator."""

        async def call(frames: AsyncIterator[bytes], context: Any) -> None:
            async with self._admitted(context, streams=True) as member:
                said = dict(context.invocation_metadata() or ())
                address = str(said.get(ADDRESS_KEY, ""))
                await self.answer(member.number, purpose, address, frames, context.write)

        return call

    async def answer(
        self, member: int, purpose: str, address: str, frames: AsyncIterator[bytes], write: Write
    ) -> None:
        """As lines.Answer, over any transport: the next line waits until this one is gone."""
        if purpose not in self._answers:
            raise BlixardError(Code.UNAVAILABLE, "this node does not serve yet", retry_after=1.0)
        turn = (
            nullcontext() if purpose in (IMAGE, STANDBY) else self._newest.turn((member, purpose))
        )
        async with turn:
            if purpose in (MESSAGES, FOLLOW):
                self._heard(member, address)
            await write(ACCEPTED)
            async with aclosing(self._answers[purpose](member, frames)) as items:
                async for item in items:
                    await write(item)

    async def _messages(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        joiner = Joiner()
        async for frame in frames:
            if messages := joiner.add(frame):
                self._inbox.receive(member, messages)
        yield ACCEPTED

    async def _propose(
        self, member: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        async for frame in frames:
            yield await proposing.answer(self._inbox, frame)

    def _snapshot(self, member: int, frames: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        return snapshots.receive(self._inbox, member, frames)

    def _follow(self, member: int, frames: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        return following.feed(self._inbox, member, frames)

    def _read_index(self, member: int, frames: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
        return following.answer_index(self._inbox)

    async def _nothing(self, _: Any, context: Any) -> None:
        error = (
            BlixardError(Code.UNAVAILABLE, "this node does not serve yet", retry_after=1.0)
            if self._api is None
            else BlixardError(Code.UNSUPPORTED, "members have no such call for each other")
        )
        await abort(context, error)

    def _begun(self) -> None:
        """Asked on a thread of grpc's, at the beginning of each connection."""
        self._loop.call_soon_threadsafe(self._handshakes.began)


async def _send_headers(context: Any) -> None:
    """Send a stream's headers by themselves, while nothing but the caller can cancel that.

    Else grpc sends them with the first write, and forgets that it has where the write is cancelled.
    It sends them again with the status, fails, and leaves the caller waiting for ever.
    """
    try:
        await context.send_initial_metadata(())
    except grpc.aio.InternalError as gone:
        raise asyncio.CancelledError from gone


def _bound(address: object, bind: Callable[[], int]) -> int:
    """The port that `bind` got. :raises BlixardError: FAILED_PRECONDITION, naming the address."""
    try:
        return bind()
    except RuntimeError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot listen on {address}: it is in use, or not an address of this host",
        ) from error
