"""Fetches one image, with one thread per neighbour and one supervising thread. Blocking.

The image is transferred in pieces (runs of chunks). A neighbour is a peer that this node fetches
from, a reader is a peer that this node serves, and a holder is a node that has the complete image.
A link is a connection to a peer. The manifest lists the digests of the image's chunks, and must be
received before any piece.
"""

from __future__ import annotations

import threading
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.blobs import incoming_files
from blixard.images.blobs.layout import Layout
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.manifest import HashKind, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.images.swarm.contacts import Contacts
from blixard.images.swarm.intake import PieceReceiver
from blixard.images.swarm.manifest_exchange import InvalidPeerDataError, receive_manifest
from blixard.images.swarm.neighbour import NeighbourLink
from blixard.images.swarm.on_demand import OnDemand
from blixard.images.swarm.pieces import piece_set
from blixard.images.swarm.planner import RequestPlanner
from blixard.images.swarm.progress import ProgressTracker
from blixard.images.swarm.regions import RegionPlan, locality_of
from blixard.images.swarm.shared import SharedImage
from blixard.images.swarm.token_bucket import TokenBucket
from blixard.images.swarm.trace_sharing import TraceSharing
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Priority, Transfer, TransferPhase

Dial = Callable[[str, str], Link]

TICK_SECONDS = 0.25
"""The interval of the supervising loop.

New pieces are announced to idle readers in batches at this interval, because each message costs CPU
time.
"""
STALL_SECONDS = 15.0
"""A neighbour that leaves requests unanswered for this long is disconnected."""
DISTANT_STALL_SECONDS = 180.0
"""Replaces `STALL_SECONDS` for a neighbour in another region.

Many connections share the bandwidth between two regions, so a piece may take minutes.
"""
MANIFEST_SECONDS = 5.0
"""How long to wait for a holder's manifest before asking the other fetching nodes."""
_STALLED_MESSAGE = "the peer sent nothing for {:g} s"
GIVE_UP_SECONDS = 60.0
"""The fetch fails if no neighbour offers any missing piece for this long."""


class _FetchState(NamedTuple):
    """The state that exists once the manifest has been received."""

    intake: PieceReceiver
    planner: RequestPlanner
    sharing: TraceSharing


class ImageFetch:
    """The fetch of one image to this node.

    :param dial: opens a link, given a node name and an image's SHA-256; raises `LinkBrokenError`.
    """

    def __init__(self, root: Path, node: str, dial: Dial, order: FetchOrder) -> None:
        self.order = order
        self._root = root
        self._node = node
        self._dial = dial
        self._progress = ProgressTracker(order, node)
        self._changed = threading.Condition()  # guards the fields below and the planner
        self._distant = frozenset(order.distant)
        self._contacts = Contacts.from_order(node, order, time.monotonic())
        self._state: _FetchState | None = None
        self._on_demand: OnDemand | None = None
        self._links: dict[str, Link] = {}
        self._neighbours: dict[str, NeighbourLink] = {}
        self._failure: BlixardError | None = None
        self._ended = False
        self._sources_checked_at = time.monotonic()
        self._seconds_without_source = 0.0
        self._manifest_request: tuple[str, float] | None = None  # node and time of the request
        self._is_opening = False
        self._has_other_fetchers = any(peer != node for peer in order.others)
        # The reason why this node closed a link, keyed by the neighbour's name.
        self._disconnect_reasons: dict[str, str] = {}
        self._peer_threads: list[threading.Thread] = []  # excludes threads that are still dialling
        self._manifest_lock = threading.Lock()  # held by the thread that receives the manifest

    def run(self, report: Callable[[Transfer], None]) -> StoredImage:
        """Fetch the image into the store, passing the progress to `report`.

        `blixard.images.swarm.engine.Swarm.fetch` lists the errors.
        """
        order = self.order
        try:
            if manifest := incoming_files.load_manifest(
                Layout(self._root), order.sha256, order.size_bytes, order.manifest_digest
            ):
                self._open(manifest)
            while True:
                state = self._supervise(report)
                if (image := self._finish(state, report)) is not None:
                    return image
        except BlixardError as error:
            cancelled = error.code is Code.CONFLICT
            phase = TransferPhase.CANCELLED if cancelled else TransferPhase.FAILED
            self._report(report, phase, str(error))
            self._fail(error)
            raise
        finally:
            self._shut_down()

    def cancel(self) -> None:
        """Cancel the fetch, so that `run` raises CONFLICT."""
        self._fail(BlixardError(Code.CONFLICT, f"the fetch of {self.order.sha256} was cancelled"))

    def add_peer(self, node: str) -> None:
        """Record that another node is also fetching the image."""
        with self._changed:
            if node != self._node:
                self._contacts.add(node)
                self._has_other_fetchers = True

    def wait_shared(self, seconds: float) -> SharedImage | None:
        """Wait until the image can be served and return it; None on timeout or an early end."""
        with self._changed:
            self._changed.wait_for(lambda: self._state is not None or self._ended, seconds)
            return None if self._state is None else self._state.intake.shared

    def on_demand(self) -> OnDemand | None:
        """Return the interface through which guests read; None until the manifest has arrived."""
        with self._changed:
            self._contacts.is_streaming = True
            if self._on_demand is None and self._state is not None and not self._ended:
                self._on_demand = OnDemand(self._changed, *self._state, self._neighbours)
                self._state.intake.incoming.save_manifest()
            return self._on_demand

    def _supervise(self, report: Callable[[Transfer], None]) -> _FetchState:
        """Dial nodes, send requests and report progress until no piece is missing."""
        while True:
            with self._changed:
                if self._failure is not None:
                    raise self._failure
                state, now = self._state, time.monotonic()
                if state is not None and not state.planner.missing:
                    return state
                self._start_peer_threads(self._contacts.take_due(now))
                self._check_sources(now)
                neighbours = list(self._neighbours.items())
                stalled_link = self._stalled_manifest_link(now)
            if stalled_link is not None:
                stalled_link.close()
            if state is not None:
                state.intake.shared.announce()
                if self._on_demand is not None:
                    self._on_demand.send_requests()
                for node, neighbour in neighbours:
                    self._request_more(state, node, neighbour, retry_overdue=True)
            self._report(report)
            with self._changed:
                self._changed.wait_for(self._is_finished, TICK_SECONDS)

    def _is_finished(self) -> bool:
        """Return whether the fetch has failed or has received all pieces."""
        return self._failure is not None or (
            self._state is not None and not self._state.planner.missing
        )

    def _stalled_manifest_link(self, now: float) -> Link | None:
        """Return the link on which the manifest request has stalled, or None.

        The caller must close that link, because its thread holds `_manifest_lock` and so blocks the
        other threads.
        """
        if self._manifest_request is None or now - self._manifest_request[1] <= STALL_SECONDS:
            return None
        node, self._manifest_request = self._manifest_request[0], None
        self._disconnect_reasons[node] = _STALLED_MESSAGE.format(STALL_SECONDS)
        return self._links.get(node)

    def _check_sources(self, now: float) -> None:
        """Raise UNAVAILABLE if no node is left that could provide a missing piece."""
        # Count at most a few ticks: a longer gap means that this process was paused, and says
        # nothing about the peers.
        self._seconds_without_source += min(now - self._sources_checked_at, 8 * TICK_SECONDS)
        self._sources_checked_at = now
        if self._is_opening or (self._state is not None and self._state.planner.has_source):
            self._seconds_without_source = 0.0
        if self._contacts.is_exhausted or self._seconds_without_source > GIVE_UP_SECONDS:
            reason = self._contacts.problems() or "no other node has the complete image"
            raise BlixardError(
                Code.UNAVAILABLE, f"image {self.order.sha256} could not be fetched: {reason}"
            )

    def _finish(self, state: _FetchState, report: Callable[[Transfer], None]) -> StoredImage | None:
        """Store the image; return None if chunks were corrupted on disk and must be refetched."""
        self._report(report, TransferPhase.VERIFYING)
        try:
            image = state.intake.incoming.finish()
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION or not state.intake.missing():
                raise
            with self._changed:
                state.planner.missing = state.intake.missing()
                if not state.planner.has_source:
                    # Peers may never offer pieces that this fetch has announced as present. Report
                    # a transient error, so that the caller starts a new fetch for those pieces.
                    raise BlixardError(Code.UNAVAILABLE, error.message) from error
                self._progress.phase = TransferPhase.FETCHING
            return None
        self._report(report, TransferPhase.DONE)
        return image

    def _shut_down(self) -> None:
        with self._changed:
            self._ended = True
            links = list(self._links.values())
            self._changed.notify_all()
        if self._on_demand is not None:
            self._on_demand.end()
        for link in links:
            link.close()
        for thread in self._peer_threads:
            thread.join()
        if self._state is not None:
            self._state.intake.close(self._failure)

    def _fail(self, error: BlixardError) -> None:
        with self._changed:
            self._failure = self._failure or error
            self._changed.notify_all()

    def _report(
        self,
        report: Callable[[Transfer], None],
        phase: TransferPhase | None = None,
        problem: str = "",
    ) -> None:
        with self._changed:
            self._progress.phase = phase or self._progress.phase
            problems = {node: contact.problem for node, contact in self._contacts.tried.items()}
            transfer = self._progress.transfer(problems, problem)
        report(transfer)

    # The methods below start and run the per-neighbour threads.

    def _start_peer_threads(self, nodes: list[str]) -> None:
        self._peer_threads = [thread for thread in self._peer_threads if thread.is_alive()]
        for node in nodes:
            threading.Thread(
                target=self._fetch_from, args=(node,), name=f"fetch-{node}", daemon=True
            ).start()

    def _fetch_from(self, node: str) -> None:
        """Connect to one node and fetch from it until either side closes the link."""
        link = None
        try:
            link = self._dial(node, self.order.sha256)
            with self._changed:
                if self._ended:
                    return
                self._links[node] = link
                self._peer_threads.append(threading.current_thread())
                self._progress.record_link(node, link.carrier)
            state = self._handshake(node, link)
            with self._changed:
                state.planner.join(
                    node,
                    time.monotonic(),
                    is_distant=node in self._distant,
                    is_holder=node in self.order.holders,
                )
                neighbour = self._neighbours[node] = NeighbourLink(link, state.intake.shared)
            self._receive_loop(state, node, neighbour)
            problem = self._contacts.tried[node].problem or "the peer closed the connection"
        except LinkBrokenError as error:
            problem = self._disconnect_reasons.get(node) or str(error)
        except InvalidPeerDataError as error:
            problem = str(error)
            with self._changed:
                self._contacts.ban(node, problem)
        except BlixardError as error:
            problem = str(error)
            self._fail(error)
        except Exception as error:
            reason = f"image {self.order.sha256} could not be fetched: {error!r}"
            self._fail(BlixardError(Code.INTERNAL, reason))
            raise  # so that the traceback is logged
        finally:
            if link is not None:
                link.close()
            with self._changed:
                self._links.pop(node, None)
                self._disconnect_reasons.pop(node, None)
                if self._neighbours.pop(node, None) is not None and self._state is not None:
                    self._state.planner.leave(node)
                    self._state.sharing.leave(node)
                if self._on_demand is not None:
                    self._on_demand.planner.leave(node)
        with self._changed:
            self._contacts.record_failure(node, problem, time.monotonic())

    def _handshake(self, node: str, link: Link) -> _FetchState:
        """Send the opening messages, and receive the manifest if it is still needed."""
        is_distant = node in self._distant
        holders = [peer for peer in self.order.holders if (peer in self._distant) == is_distant]
        if node not in holders:
            self.wait_shared(MANIFEST_SECONDS)
        with self._manifest_lock:
            state = self._state
            holder_index = holders.index(node) if node in holders else 0
            digest = self.order.manifest_digest
            kinds = (HashKind.from_digest(digest),) if digest else tuple(HashKind)
            begin = m.Begin(
                state is None,
                self.order.priority,
                holder_index,
                max(1, len(holders)),
                kinds,
                locality_of(node, self.order),
            )
            link.send(m.encode(begin))
            if state is None:
                state = self._open(self._receive_manifest(node, link))
        decoder = state.intake.patch_decoder
        prefers_patches = (
            self.order.max_bytes_per_second is not None
            or decoder.is_used
            or (is_distant and bool(decoder.bases))
        )
        with suppress(LinkBrokenError):  # still read the peer's `Refuse` and `Readers` messages
            link.send(
                m.encode(m.PatchBases(decoder.bases, prefers_patches, decoder.zlib_fingerprint))
            )
        return state

    def _receive_manifest(self, node: str, link: Link) -> Manifest:
        with self._changed:
            self._manifest_request = node, time.monotonic()
        try:
            return receive_manifest(link, self.order)
        finally:
            with self._changed:
                self._manifest_request = None

    def _open(self, manifest: Manifest) -> _FetchState:
        """Open the incoming file, resuming an earlier fetch if possible, and create the planner."""
        self._is_opening = True  # opening is slow if much of the data is already on this node
        try:
            is_confirmed = self.order.is_confirmed and manifest.digest == self.order.manifest_digest
            intake = PieceReceiver(
                self._root, manifest, self._on_chunks_reused, is_confirmed=is_confirmed
            )
        finally:
            self._is_opening = False
        # With priority BOOT, a guest is about to read the image, so the data stays in the page
        # cache. With other priorities, the data stays there only if other nodes may fetch it.
        if self.order.priority is not Priority.BOOT:
            intake.incoming.will_be_read_soon = lambda: self._has_other_fetchers
        max_rate, now = self.order.max_bytes_per_second, time.monotonic()
        rate_limit = TokenBucket(
            None if max_rate is None else max_rate / intake.shared.pieces.piece_bytes, now
        )
        has_bases = bool(intake.patch_decoder.bases)
        planner = RequestPlanner(
            intake.missing(),
            salt=zlib.crc32(self._node.encode()),
            rate_limit=rate_limit,
            region=RegionPlan.from_order(
                self._node, self.order, intake.shared.pieces.count, has_bases=has_bases
            ),
            probe_first=has_bases,
        )
        state = _FetchState(intake, planner, TraceSharing(self._node, intake.shared.pieces))
        with self._changed:
            self._state = state
            self._progress.phase = TransferPhase.FETCHING
            self._progress.done_bytes = intake.done_bytes()
            self._changed.notify_all()
        return state

    def _on_chunks_reused(self, reused_bytes: int) -> None:
        """Record the bytes copied from other local images. Raise if the fetch has failed."""
        if self._failure is not None:
            raise self._failure
        self._progress.phase = TransferPhase.COPYING
        self._progress.reused_bytes = reused_bytes

    def _receive_loop(self, state: _FetchState, node: str, neighbour: NeighbourLink) -> None:
        while (frame := neighbour.link.receive()) is not None:
            news: tuple[int, ...] = ()
            match m.decode_from_server(frame[0]):
                case m.PieceData(news=news) | m.Patches(news=news) as message:
                    self._store_chunks(state, node, message, frame[1])
                case m.HavePieces(news, partly, claimed, chunks):
                    neighbour.wants_updates |= partly
                    with self._changed:
                        if partly:
                            state.planner.mark_super_seeding(node, time.monotonic())
                        if claimed:
                            pieces = piece_set(claimed, state.intake.shared.pieces.count)
                            state.planner.region.record_claims(pieces, time.monotonic())
                        if chunks:
                            state.sharing.record_offer(node, chunks, time.monotonic())
                case m.Refuse() as refusal:
                    raise LinkBrokenError(refusal.printable_reason)
                case m.Readers(nodes):
                    for peer in nodes:
                        self.add_peer(peer)
                case m.ManifestPart():
                    raise InvalidPeerDataError("the peer sent an unrequested manifest")
            if news:
                with self._changed:
                    state.planner.record_offer(
                        node, piece_set(news, state.intake.shared.pieces.count)
                    )
            if self._on_demand is not None:
                self._on_demand.send_requests()
            self._request_more(state, node, neighbour)

    def _store_chunks(
        self, state: _FetchState, node: str, message: m.PieceData | m.Patches, body: memoryview
    ) -> None:
        """Store received chunks. If a piece is complete, cancel the duplicate requests for it."""
        new_bytes = state.intake.store(message, body)
        count = message.count if isinstance(message, m.PieceData) else 1
        pieces = state.intake.shared.pieces.split_mask(message.piece, message.chunks, count)
        if self._on_demand is not None:
            for piece, chunks in pieces:
                self._on_demand.on_data(node, piece, chunks)
        to_cancel: list[tuple[NeighbourLink, int]] = []
        with self._changed:
            self._progress.record_received(node, len(body))
            state.planner.refund(state.intake.saved_pieces(message, len(body)))
            self._progress.done_bytes += new_bytes
            self._contacts.record_success(node)
            now = time.monotonic()
            for piece, _ in pieces:
                if state.intake.missing_chunks(piece):
                    state.planner.record_chunks(node, now)
                    continue
                is_new = state.planner.missing >> piece & 1
                others = state.planner.record_arrival(node, piece, now)
                if is_new:
                    state.intake.shared.add([piece])
                to_cancel += [(self._neighbours[peer], piece) for peer in others]
            if not state.planner.missing:
                self._changed.notify_all()
        for neighbour, piece in to_cancel:
            neighbour.cancel(piece)

    def _request_more(
        self,
        state: _FetchState,
        node: str,
        neighbour: NeighbourLink,
        *,
        retry_overdue: bool = False,
    ) -> None:
        """Request more pieces from a neighbour, or disconnect the neighbour if it has stalled.

        :param retry_overdue: also request pieces that other neighbours have not delivered in time.
        """
        with self._changed:
            planner, now = state.planner, time.monotonic()
            if node not in planner.neighbours or (
                not retry_overdue and planner.has_enough_requests(node)
            ):
                return
            stalled_since = planner.stalled_since(node)
            limit = DISTANT_STALL_SECONDS if node in self._distant else STALL_SECONDS
            is_stalled = stalled_since is not None and now - stalled_since > limit
            if is_stalled:
                self._disconnect_reasons[node] = _STALLED_MESSAGE.format(limit)
            is_paused = self._on_demand is not None and self._on_demand.planner.pauses_fill(now)
            pieces = (
                []
                if is_stalled or is_paused
                else planner.next_requests(node, now, retry_overdue=retry_overdue)
            )
            if pieces and self._on_demand is not None:
                self._on_demand.planner.record_fill(now)
            # Skip a piece if another thread has just written its last missing chunk. The neighbour
            # would refuse a request with an empty chunk mask.
            masks = ((piece, state.intake.missing_chunks(piece)) for piece in pieces)
            requests = tuple((piece, chunks) for piece, chunks in masks if chunks)
        if is_stalled:
            neighbour.link.close()
        else:
            neighbour.request(requests)
        if pieces and node in self._distant:
            state.intake.shared.claim(pieces)
            if any(not planner.region.own_share >> piece & 1 for piece in pieces):
                # Each node of this region fetches its own share of the pieces from other regions,
                # and some of these pieces are in other nodes' shares. Tell those nodes at once,
                # before they request the same pieces.
                state.intake.shared.announce()
