"""Serves an image to one reader (a peer that fetches it) over one connection. Blocking.

A piece is a run of chunks that is transferred together.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress

from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.swarm import messages as m
from blixard.images.swarm.patch_encoder import PatchEncoder
from blixard.images.swarm.pieces import piece_set
from blixard.images.swarm.priority_gate import URGENT, PriorityGate, priority_rank
from blixard.images.swarm.shared import SharedImage

QUEUED_REQUESTS_MAX = 10_000
POLL_SECONDS = 0.5
"""How often an idle session checks for new pieces to offer.

A piece may be offered to only one reader at first, and to other readers after a timeout. No event
signals that timeout, so the session polls.
"""


class ReaderSession:
    """The session with one reader. One thread receives requests and another sends pieces.

    :param reader: a name that is unique among the readers of the image.
    :param priority_gate: the priority state shared by all readers of this node.
    """

    def __init__(
        self,
        link: Link,
        shared: SharedImage,
        reader: str,
        patch_encoder: PatchEncoder,
        priority_gate: PriorityGate,
    ) -> None:
        self._priority_gate = priority_gate
        self._rank = URGENT
        self._link = link
        self._shared = shared
        self._reader = reader
        self._patch_encoder = patch_encoder
        self._announced_count = 0
        self._introduced_count = 0
        self._claim_count = 0
        self._chunk_count = 0
        self._is_distant = False
        self._requests: deque[tuple[int, int]] = deque()
        self._urgent_requests: deque[tuple[int, int]] = deque()
        self._changed = threading.Condition()
        self._ended = False

    def run(self, begin: m.Begin) -> None:
        """Serve until the reader closes the link.

        :raises LinkBrokenError: if the link breaks.
        """
        self._rank = priority_rank(begin.priority)
        self._is_distant = begin.locality is not m.Locality.NEARBY
        if not self._shared.join(self._reader, self._link.peer, begin, self._wake):
            self._announce_readers()
            return send_refusal(
                self._link, "the peer is already serving its maximum number of nodes"
            )
        sender = threading.Thread(target=self._send_loop, name=f"serve-{self._link.peer}")
        sender.start()
        try:
            while (frame := self._link.receive()) is not None:
                self._handle(m.decode_from_fetcher(frame[0]))
        finally:
            with self._changed:
                self._ended = True
                self._changed.notify()
            self._link.close()
            sender.join()
            self._shared.leave(self._reader)

    def _handle(self, message: m.FetcherMessage) -> None:
        match message:
            case m.RequestPieces():
                received = piece_set(message.got, self._shared.pieces.count)
                self._shared.record_received(self._reader, received)
                with self._changed:
                    if len(self._requests) + len(self._urgent_requests) > QUEUED_REQUESTS_MAX:
                        raise LinkBrokenError("the peer exceeded the limit of queued requests")
                    (self._urgent_requests if message.urgent else self._requests).extend(
                        message.pieces
                    )
                    self._changed.notify()
            case m.CancelPieces():
                with self._changed:
                    dropped = set(message.pieces)
                    self._requests = deque(
                        request for request in self._requests if request[0] not in dropped
                    )
            case m.PatchBases():
                self._patch_encoder.set_reader_bases(message)
            case m.Begin():
                raise LinkBrokenError("the peer sent Begin twice")

    def _wake(self) -> None:
        with self._changed:
            self._changed.notify()

    def _send_loop(self) -> None:
        pieces = self._shared.pieces
        buffer = memoryview(bytearray(pieces.piece_bytes * pieces.pieces_per_batch))
        try:
            partly = self._shared.is_super_seeded(self._reader)
            self._link.send(m.encode(m.HavePieces(self._take_announcements(), partly=partly)))
            while not self._ended:
                self._announce_readers()
                self._announce_claims()
                self._announce_chunks()
                request, announcements = self._next_request(), self._take_announcements()
                if request is not None:
                    self._send_piece(*request, announcements, buffer)
                elif announcements:
                    self._link.send(m.encode(m.HavePieces(announcements)))
        except LinkBrokenError:
            pass  # the receiving thread detects the broken link too
        except OSError as error:
            send_refusal(self._link, f"disk error on the peer: {error}")
        finally:
            self._link.close()

    def _announce_readers(self) -> None:
        """Tell the reader about other readers, which it can fetch from too."""
        if nodes := self._shared.nodes_since(self._introduced_count):
            self._introduced_count += len(nodes)
            if others := tuple(node for node in nodes if node != self._link.peer):
                self._link.send(m.encode(m.Readers(others)))

    def _announce_claims(self) -> None:
        """Tell a reader in this region which pieces this node is fetching from other regions."""
        if not self._is_distant and (claimed := self._shared.claimed_since(self._claim_count)):
            self._claim_count += len(claimed)
            if pending := tuple(piece for piece in claimed if not self._shared.has(piece)):
                self._link.send(m.encode(m.HavePieces((), claimed=pending)))

    def _announce_chunks(self) -> None:
        """Tell a reader in this region which chunks this node has fetched for a guest."""
        if not self._is_distant and (chunks := self._shared.chunks_since(self._chunk_count)):
            self._chunk_count += len(chunks)
            self._link.send(m.encode(m.HavePieces((), chunks=tuple(chunks))))

    def _take_announcements(self) -> tuple[int, ...]:
        announcements = self._shared.pieces_to_announce(self._reader, self._announced_count)
        self._announced_count += len(announcements)
        return announcements

    def _next_request(self) -> tuple[int, list[int]] | None:
        """Return the next piece to serve, and the chunk mask of each piece in its batch.

        Return None to let the caller announce new pieces.
        """
        with self._changed:
            if not self._urgent_requests and not self._requests and not self._ended:
                self._changed.wait(POLL_SECONDS)
            waiting_since = time.monotonic()
            while self._requests and not self._urgent_requests and not self._ended:
                pause = self._priority_gate.delay_seconds(
                    self._rank, waiting_since, time.monotonic()
                )
                if not pause:
                    break
                self._changed.wait(pause)
            rank, queue = (
                (URGENT, self._urgent_requests)
                if self._urgent_requests
                else (self._rank, self._requests)
            )
            if not queue:
                return None
            self._priority_gate.record_send(rank, time.monotonic())
            piece, chunks = queue.popleft()
            if rank == URGENT:
                return piece, [chunks]
            return piece, [chunks, *self._take_following_requests(piece)]

    def _send_piece(
        self, piece: int, masks: list[int], announced: tuple[int, ...], buffer: memoryview
    ) -> None:
        if not self._can_serve(piece, masks[0]):
            send_refusal(self._link, f"the peer does not have piece {piece}")
            raise LinkBrokenError(f"the peer requested piece {piece}, which was not announced")
        self._patch_encoder.update_bandwidth(self._link.send_stats())
        chunks, count = self._shared.pieces.join_masks(masks), len(masks)
        data = buffer[: self._shared.read(piece, chunks, buffer, count)]
        patches = self._patch_encoder.encode(piece, chunks, data, announced) if count == 1 else None
        message, body = patches or (m.PieceData(piece, chunks, announced, count), data)
        self._link.send(m.encode(message), body)

    def _can_serve(self, piece: int, chunks: int) -> bool:
        return (
            self._shared.has_chunks(piece, chunks)
            and 0 < chunks < 1 << self._shared.pieces.chunks_per_piece
        )

    def _take_following_requests(self, piece: int) -> list[int]:
        """Dequeue the requests for the pieces that directly follow `piece`; return their masks.

        Each frame costs CPU time on both nodes, and CPU time limits a fast link. A slow link gets
        single pieces, because the reader can pass on a piece only once its frame is complete.
        """
        masks: list[int] = []
        if not self._patch_encoder.is_link_fast:
            return masks
        for following in range(piece + 1, piece + self._shared.pieces.pieces_per_batch):
            if not self._requests or self._requests[0][0] != following:
                break
            if not self._can_serve(*self._requests[0]):
                break
            masks.append(self._requests.popleft()[1])
        return masks


def send_refusal(link: Link, reason: str) -> None:
    """Send a reader the reason why it is not served, ignoring a broken link."""
    with suppress(LinkBrokenError):
        link.send(m.encode(m.Refuse(reason)))
