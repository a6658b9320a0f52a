"""The interfaces of a QUIC engine: connections to a peer by ALPN, and their streams.

Everything runs on the event loop. Received data is delivered in bursts through plain callbacks
rather than awaitables, because a task per datagram would cost more than the call it carries.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from cryptography import x509


@dataclass(frozen=True)
class PeerAddress:
    """Where a peer listens for UDP."""

    host: str
    port: int


class Reader(Protocol):
    """Receives the events of one stream. The callbacks must not block or raise."""

    def on_data(self, data: bytes, end: bool) -> None:
        """Handle the next bytes, in order. `end` is true if the peer sends no more."""
        ...

    def on_writable(self) -> None:
        """Resume writing. Called when the stream has space after `Stream.write` returned False."""
        ...

    def on_reset(self, code: int) -> None:
        """Handle a reset by the peer or the end of the connection. No further events follow."""
        ...


class Stream(Protocol):
    """One bidirectional stream."""

    def write(self, data: bytes, *, end: bool = False) -> bool:
        """Send bytes. Return False if the writer should wait for `Reader.on_writable`.

        Data is buffered until it is acknowledged, so ignoring False costs memory. The last write
        (`end`) also returns False if much data is still unacknowledged. `Reader.on_writable` is
        then called when nearly all data is acknowledged. Writing to a broken stream does nothing.
        """
        ...

    def consumed(self, count: int) -> None:
        """Grant the peer flow control credit for `count` bytes that the application consumed.

        Unconsumed bytes keep occupying the flow control window, which limits how much data is
        buffered for a slow reader.
        """
        ...

    def reset(self, code: int) -> None:
        """Abort both directions. `Reader.on_reset` is not called."""
        ...


class Connection(Protocol):
    """An authenticated connection.

    `certificate` is the peer's certificate, and is always present. The certificate has been checked
    against the CA, unless the connection was passed to `accept_self_signed`.

    The certificate gives the peer's node identity (`identity_of`) and peer ID (`certified_id`).
    """

    certificate: x509.Certificate
    alpn: str

    @property
    def address(self) -> PeerAddress:
        """The peer's current address. A client's address can change."""
        ...

    def open(self, reader: Reader) -> Stream:
        """Open a stream.

        :raises BlixardError: UNAVAILABLE if the connection has ended.
        """
        ...

    async def wait_closed(self) -> str:
        """Wait until the connection ends, and return the reason."""
        ...

    def close(self, code: int = 0, reason: str = "") -> None:
        """Close the connection immediately, and call `Reader.on_reset` for each stream."""
        ...


Accept = Callable[[Connection], Callable[[Stream], Reader]]
"""Called for each incoming connection. Returns the callback for each stream that the peer opens.

Raising a BlixardError refuses the connection and closes it with the error's message.
"""


class Engine(Protocol):
    """Connects to peers and listens for them, on one UDP port."""

    async def connect(self, address: PeerAddress, *, alpn: str, server_name: str) -> Connection:
        """Connect to a peer whose certificate contains `server_name`.

        A node's certificate contains two names: `NodeIdentity.host`, derived from the node number,
        and `blixard.security.peer_id.host_of`, derived from the peer ID (the node's Ed25519 public
        key). Pass the latter as `server_name` to verify a peer ID regardless of the address.

        :raises BlixardError: UNAVAILABLE if the peer does not respond; UNAUTHENTICATED if either
            side refuses the other's certificate; UNSUPPORTED if the peer does not know the ALPN; or
            the error with which the peer's `accept` refused the connection.
        """
        ...

    async def listen(self, host: str, port: int, *, alpns: Sequence[str], accept: Accept) -> int:
        """Serve these ALPNs and return the port.

        :raises OSError: if binding fails.
        """
        ...

    async def close(self, *, grace_seconds: float = 0) -> None:
        """Refuse new connections and streams, wait for the grace period, and close everything."""
        ...
