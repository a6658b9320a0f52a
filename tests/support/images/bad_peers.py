"""Misbehaving peers for tests of image transfers."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from pathlib import Path

from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.blobs.serving import open_stored
from blixard.images.swarm import messages as m
from blixard.images.swarm.engine import Swarm
from blixard.images.swarm.pieces import PieceLayout
from blixard.model.transfer import Carrier

ServeFunction = Callable[[Link, str], None]
"""A function that serves an image over a link, with custom behavior."""


class BadPeer:
    """A peer that a `tests.support.images.movers.MoverHost` can use in place of another Host."""

    def __init__(self, name: str, serve: ServeFunction) -> None:
        self.peer = Peer(name=name, uri=f"urn:{name}", host=name)
        self.hides_port = False
        self.is_behind_nat = False
        self._serve = serve

    @property
    def mover(self) -> BadPeer:
        return self

    @property
    def supervisor(self) -> BadPeer:
        return self

    async def admit(self, peer: Peer, sha256: str) -> tuple[int, bytes]:
        """Implement Keeper.admit, offering no data channel."""
        return 0, b""

    async def serve(
        self, peer: str, sha256: str, carrier: Carrier, connection: socket.socket
    ) -> None:
        """Implement Keeper.serve."""
        link = SocketLink(connection.dup(), peer, carrier)
        threading.Thread(target=self._serve, args=(link, sha256), daemon=True).start()


class TamperingLink:
    """A serving link that passes each outgoing piece through a hook.

    :param on_piece: receives the piece's sequence number (from 1) and bytes, and returns the bytes
        to send.
    """

    def __init__(self, link: Link, on_piece: Callable[[int, bytearray], bytes]) -> None:
        self.peer = link.peer
        self.carrier = link.carrier
        self.receive = link.receive
        self.send_stats = link.send_stats
        self.close = link.close
        self._link = link
        self._on_piece = on_piece
        self._pieces_sent = 0

    def send(self, header: bytes, body: bytes | bytearray | memoryview = b"") -> None:
        """Send a frame, with the hook applied if the frame carries a piece."""
        if isinstance(m.decode_from_server(header), m.PieceData):
            self._pieces_sent += 1
            body = self._on_piece(self._pieces_sent, bytearray(body))
        self._link.send(header, body)


def serve_with_hook(root: Path, on_piece: Callable[[int, bytearray], bytes]) -> ServeFunction:
    """Return a function that serves from a store through `on_piece`; see `TamperingLink`."""
    swarm = Swarm(root, "bad", _refuse_dial)
    return lambda link, sha256: swarm.serve(TamperingLink(link, on_piece), sha256)


def corrupt_pieces(number: int, data: bytearray) -> bytes:
    """Flip one bit in every tenth piece."""
    data[len(data) // 2] ^= number % 10 == 0
    return data


def stalls_after(pieces: int) -> Callable[[int, bytearray], bytes]:
    """Return a hook that blocks forever after `pieces` pieces."""

    def wait(number: int, data: bytearray) -> bytes:
        if number > pieces:
            threading.Event().wait()
        return data

    return wait


def disconnects_after(pieces: int) -> Callable[[int, bytearray], bytes]:
    """Return a hook that breaks every link after `pieces` pieces in total."""
    given = 0

    def leave(number: int, data: bytearray) -> bytes:
        nonlocal given
        given += 1
        if given > pieces:
            raise LinkBrokenError("it is gone")
        return data

    return leave


def rate_limited(bytes_per_second: float) -> Callable[[int, bytearray], bytes]:
    """Return a hook that limits the send rate."""

    def wait(number: int, data: bytearray) -> bytes:
        time.sleep(len(data) / bytes_per_second)
        return data

    return wait


def announce_without_sending(root: Path) -> ServeFunction:
    """Return a function that announces all pieces and never sends any."""

    def serve(link: Link, sha256: str) -> None:
        stored = open_stored(root, sha256)
        stored.close()
        link.receive()
        link.send(m.encode(m.HavePieces(tuple(range(PieceLayout(stored.manifest).count)))))
        while link.receive() is not None:
            pass

    return serve


def _refuse_dial(peer: str, sha256: str) -> Link:
    raise LinkBrokenError("it only serves")
