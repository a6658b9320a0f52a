"""Fetches one image, with one thread per neighbour and one supervising thread. Blocking."""

from __future__ import annotations

import threading
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blixard.dataplane.channel.ports import Link, LinkBroken
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.manifest import Kind, Manifest
from blixard.images.ports import FetchOrder
from blixard.images.swarm import messages as m
from blixard.images.swarm.allowance import Allowance
from blixard.images.swarm.beginning import Wrong, receive_manifest
from blixard.images.swarm.contacts import Contacts
from blixard.images.swarm.intake import Intake
from blixard.images.swarm.neighbour import Neighbour
from blixard.images.swarm.pieces import own_share, set_of
from blixard.images.swarm.planner import Planner
from blixard.images.swarm.progress import Progress
from blixard.images.swarm.shared import Shared
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Priority, Transfer, TransferPhase

Dial = Callable[[str, str], Link]

TICK_SECONDS = 0.25
"""The interval of the supervising loop. New pieces are announced to idle readers in batches at this
interval, because each message costs CPU time."""
STALL_SECONDS = 15.0
"""A neighbour that leaves requests unanswered for this long is disconnected."""
MANIFEST_SECONDS = 5.0
"""How long to wait for a holder's manifest before asking the other fetching nodes."""
_SILENT = f"the peer sent nothing for {STALL_SECONDS:.0f} s"
GIVE_UP_SECONDS = 60.0
"""The fetch fails if no neighbour offers any missing piece for this long."""


class _Work(NamedTuple):
    """The state that exists once the manifest has been received."""

    intake: Intake
    planner: Planner


class Fetching:
    """The fetch of one image to this node.

    :param dial: see `blixard.images.swarm.engine.Swarm`.
    """

    def __init__(self, root: Path, node: str, dial: Dial, order: FetchOrder) -> None:
        self.order = order
        self._root = root
        self._node = node
        self._dial = dial
        self._progress = Progress(order, node)
        self._changed = threading.Condition()  # guards the fields below and the planner
        self._contacts = Contacts(
            [peer for peer in order.holders if peer != node],
            [peer for peer in order.others if peer != node],
        )
        self._work: _Work | None = None
        self._links: dict[str, Link] = {}
        self._neighbours: dict[str, Neighbour] = {}
        self._failure: BlixardError | None = None
        self._ended = False
        self._hoped_at = time.monotonic()
        self._gives_manifest: tuple[str, float] | None = None  # node and time of the request
        self._is_opening = False
        self._is_relayed = any(peer != node for peer in order.others)
        self._left: dict[str, str] = {}  # by node, the reason why this side closed the link
        self._talking: list[threading.Thread] = []  # excludes threads that are still dialling
        self._beginning = threading.Lock()  # held by the thread that receives the manifest

    def run(self, report: Callable[[Transfer], None]) -> StoredImage:
        """Fetch the image; see `blixard.images.swarm.engine.Swarm.fetch`."""
        try:
            while True:
                work = self._watch(report)
                if (image := self._finish(work, report)) is not None:
                    return image
        except BlixardError as error:
            cancelled = error.code is Code.CONFLICT
            phase = TransferPhase.CANCELLED if cancelled else TransferPhase.FAILED
            self._report(report, phase, str(error))
            self._fail(error)
            raise
        finally:
            self._end()

    def cancel(self) -> None:
        """Cancel the fetch, so that `run` raises CONFLICT."""
        self._fail(BlixardError(Code.CONFLICT, f"the fetch of {self.order.sha256} was cancelled"))

    def heard_of(self, node: str) -> None:
        """Record that another node is also fetching the image."""
        with self._changed:
            if node != self._node:
                self._contacts.add(node)
                self._is_relayed = True

    def wait_shared(self, seconds: float) -> Shared | None:
        """Wait until the image can be served and return it; None on timeout or an early end."""
        with self._changed:
            self._changed.wait_for(lambda: self._work is not None or self._ended, seconds)
            return None if self._work is None else self._work.intake.shared

    def _watch(self, report: Callable[[Transfer], None]) -> _Work:
        """Dial nodes, send requests and report progress until no piece is missing."""
        while True:
            with self._changed:
                if self._failure is not None:
                    raise self._failure
                work, now = self._work, time.monotonic()
                if work is not None and not work.planner.missing:
                    return work
                self._meet(self._contacts.due(now))
                self._check_hope(now)
                neighbours = list(self._neighbours.items())
                silent = self._silent(now)
            if silent is not None:
                silent.close()
            if work is not None:
                work.intake.shared.announce()
                for node, neighbour in neighbours:
                    self._steer(work, node, neighbour, again=True)
            self._report(report)
            with self._changed:
                self._changed.wait_for(self._is_decided, TICK_SECONDS)

    def _is_decided(self) -> bool:
        """Return whether the fetch has failed or has received all pieces."""
        return self._failure is not None or (
            self._work is not None and not self._work.planner.missing
        )

    def _silent(self, now: float) -> Link | None:
        """Return the link of a stalled manifest request, which blocks the other threads, if any."""
        if self._gives_manifest is None or now - self._gives_manifest[1] <= STALL_SECONDS:
            return None
        node, self._gives_manifest = self._gives_manifest[0], None
        self._left[node] = _SILENT
        return self._links.get(node)

    def _check_hope(self, now: float) -> None:
        """Raise UNAVAILABLE if no node is left that could provide a missing piece."""
        if self._is_opening or (self._work is not None and self._work.planner.has_hope):
            self._hoped_at = now
        if self._contacts.are_exhausted or now - self._hoped_at > GIVE_UP_SECONDS:
            why = self._contacts.problems() or "no other node has the complete image"
            raise BlixardError(
                Code.UNAVAILABLE, f"image {self.order.sha256} could not be fetched: {why}"
            )

    def _finish(self, work: _Work, report: Callable[[Transfer], None]) -> StoredImage | None:
        """Publish the image; return None if chunks were corrupted on disk and must be refetched."""
        self._report(report, TransferPhase.VERIFYING)
        try:
            image = work.intake.arriving.finish()
        except BlixardError as error:
            if error.code is not Code.FAILED_PRECONDITION or not work.intake.missing():
                raise
            with self._changed:
                work.planner.missing = work.intake.missing()
                self._progress.phase = TransferPhase.FETCHING
            return None
        self._report(report, TransferPhase.DONE)
        return image

    def _end(self) -> None:
        with self._changed:
            self._ended = True
            links = list(self._links.values())
            self._changed.notify_all()
        for link in links:
            link.close()
        for thread in self._talking:
            thread.join()
        if self._work is not None:
            self._work.intake.close(self._failure)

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

    def _meet(self, nodes: list[str]) -> None:
        self._talking = [thread for thread in self._talking if thread.is_alive()]
        for node in nodes:
            threading.Thread(
                target=self._talk, args=(node,), name=f"fetch-{node}", daemon=True
            ).start()

    def _talk(self, node: str) -> None:
        """Connect to one node and fetch from it until either side closes the link."""
        link = None
        try:
            link = self._dial(node, self.order.sha256)
            with self._changed:
                if self._ended:
                    return
                self._links[node] = link
                self._talking.append(threading.current_thread())
                self._progress.met(node, link.carrier)
            work = self._begin(node, link)
            with self._changed:
                is_far = bool(self.order.near) and node not in self.order.near
                work.planner.join(node, time.monotonic(), is_far=is_far)
                neighbour = self._neighbours[node] = Neighbour(link, work.intake.shared)
            self._take_all(work, node, neighbour)
            problem = self._contacts.tried[node].problem or "the peer closed the connection"
        except LinkBroken as error:
            problem = self._left.get(node) or str(error)
        except Wrong as error:
            problem = str(error)
            with self._changed:
                self._contacts.ban(node, problem)
        except BlixardError as error:
            problem = str(error)
            self._fail(error)
        except Exception as error:
            why = f"image {self.order.sha256} could not be fetched: {error!r}"
            self._fail(BlixardError(Code.INTERNAL, why))
            raise  # so that the traceback is logged
        finally:
            if link is not None:
                link.close()
            with self._changed:
                self._links.pop(node, None)
                self._left.pop(node, None)
                if self._neighbours.pop(node, None) is not None and self._work is not None:
                    self._work.planner.leave(node)
        with self._changed:
            self._contacts.lost(node, problem, time.monotonic())

    def _begin(self, node: str, link: Link) -> _Work:
        """Send `Begin` and `Alike`, and receive the manifest if it is still needed."""
        holders = self.order.holders
        if node not in holders:
            self.wait_shared(MANIFEST_SECONDS)
        with self._beginning:
            work = self._work
            place = holders.index(node) if node in holders else 0
            digest = self.order.manifest_digest
            kinds = (Kind.of(digest),) if digest else tuple(Kind)
            begin = m.Begin(work is None, self.order.priority, place, max(1, len(holders)), kinds)
            link.send(m.encode(begin))
            if work is None:
                work = self._open(self._manifest_of(node, link))
        patched = work.intake.patched
        sparing = self.order.max_bytes_per_second is not None or patched.is_used
        with suppress(LinkBroken):  # still read the peer's `Refuse` and `Readers` messages
            link.send(m.encode(m.Alike(patched.alike, sparing, patched.packer)))
        return work

    def _manifest_of(self, node: str, link: Link) -> Manifest:
        with self._changed:
            self._gives_manifest = node, time.monotonic()
        try:
            return receive_manifest(link, self.order)
        finally:
            with self._changed:
                self._gives_manifest = None

    def _open(self, manifest: Manifest) -> _Work:
        """Open the incoming file, resuming an earlier fetch if possible, and create the planner."""
        self._is_opening = True  # opening is slow if much of the data is already on this node
        try:
            is_confirmed = self.order.is_confirmed and manifest.digest == self.order.manifest_digest
            intake = Intake(self._root, manifest, self._copied, is_confirmed=is_confirmed)
        finally:
            self._is_opening = False
        if self.order.priority is not Priority.BOOT:  # for BOOT, a guest reads the image next
            intake.arriving.is_read_soon = lambda: self._is_relayed
        cap, now = self.order.max_bytes_per_second, time.monotonic()
        allowance = Allowance(None if cap is None else cap / intake.shared.pieces.bytes, now)
        planner = Planner(
            intake.missing(),
            salt=zlib.crc32(self._node.encode()),
            allowance=allowance,
            own=own_share(self._node, self.order, intake.shared.pieces.count),
            probes=bool(intake.patched.alike),
        )
        work = _Work(intake, planner)
        with self._changed:
            self._work = work
            self._progress.phase = TransferPhase.FETCHING
            self._progress.done_bytes = intake.done_bytes()
            self._changed.notify_all()
        return work

    def _copied(self, reused_bytes: int) -> None:
        """Record the bytes copied from other local images. Raise if the fetch has failed."""
        if self._failure is not None:
            raise self._failure
        self._progress.phase = TransferPhase.COPYING
        self._progress.reused_bytes = reused_bytes

    def _take_all(self, work: _Work, node: str, neighbour: Neighbour) -> None:
        while (frame := neighbour.link.receive()) is not None:
            news: tuple[int, ...] = ()
            match m.from_serving(frame[0]):
                case m.Give(news=news) | m.Patches(news=news) as message:
                    self._take(work, node, message, frame[1])
                case m.News(news, partly):
                    if partly:
                        neighbour.wants_news = True
                        with self._changed:
                            work.planner.chooses(node)
                case m.Refuse() as refusal:
                    raise LinkBroken(refusal.said)
                case m.Readers(nodes):
                    for peer in nodes:
                        self.heard_of(peer)
                case m.ManifestPart():
                    raise Wrong("the peer sent an unrequested manifest")
            if news:
                with self._changed:
                    work.planner.offered(node, set_of(news, work.intake.shared.pieces.count))
            self._steer(work, node, neighbour)

    def _take(self, work: _Work, node: str, message: m.Give | m.Patches, body: memoryview) -> None:
        """Store received chunks. If a piece is complete, cancel the duplicate requests for it."""
        new_bytes = work.intake.take(message, body)
        piece = message.piece
        with self._changed:
            self._progress.received(node, len(body))
            work.planner.saved(work.intake.saved(message, len(body)))
            self._progress.done_bytes += new_bytes
            self._contacts.gave(node)
            if work.intake.missing_chunks(piece):
                return
            is_new = work.planner.missing >> piece & 1
            others = work.planner.arrived(node, piece, time.monotonic())
            if is_new:
                work.intake.shared.add([piece])
            unasked = [self._neighbours[peer] for peer in others]
            if not work.planner.missing:
                self._changed.notify_all()
        for neighbour in unasked:
            neighbour.unask(piece)

    def _steer(self, work: _Work, node: str, neighbour: Neighbour, *, again: bool = False) -> None:
        """Request more pieces from a neighbour, or disconnect a stalled one; see `Planner.ask`."""
        with self._changed:
            planner, now = work.planner, time.monotonic()
            if node not in planner.neighbours or (not again and planner.is_supplied(node)):
                return
            silent_since = planner.silent_since(node)
            is_stalled = silent_since is not None and now - silent_since > STALL_SECONDS
            if is_stalled:
                self._left[node] = _SILENT
            asked = [] if is_stalled else planner.ask(node, now, again=again)
            wanted = tuple((piece, work.intake.missing_chunks(piece)) for piece in asked)
        if is_stalled:
            neighbour.link.close()
        else:
            neighbour.ask(wanted)
