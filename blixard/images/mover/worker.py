"""Runs the main loop of the mover, the helper process that transfers images between nodes.

Each transfer and each link (a connection to a peer) has its own thread. A data channel is a direct
TLS connection between two nodes for bulk data.
"""

from __future__ import annotations

import fcntl
import itertools
import os
import select
import socket
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from queue import SimpleQueue
from weakref import WeakSet

from blixard.dataplane.channel.handshake import PeerUnreachableError, dial
from blixard.dataplane.channel.identity import TlsContexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import Listener
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import TicketIssuer
from blixard.dataplane.sidecar.messages import Idle, encode, receive_message
from blixard.images.mover import messages as m
from blixard.images.mover.ports import ChannelOffer
from blixard.images.mover.reverse import ReverseChannels
from blixard.images.mover.stream_servers import StreamServers
from blixard.images.swarm.engine import Swarm
from blixard.model.errors import BlixardError, Code

SHUTDOWN_SECONDS = 30.0
"""How long transfers may take to save their state during shutdown."""
FORWARDING_SECONDS = 60.0
"""How long new connections to a peer go through the daemons after a direct connection fails."""

_DialReply = tuple[m.Lane | m.Reversed | m.Carried | m.NoAnswer, list[int]]


class Worker:
    """Executes the daemon's commands in the mover process.

    :param control: the socket to the daemon.
    :param begin: the daemon's first message.
    :param listen_socket: the listening socket for data channels, or None if this node accepts none.
    """

    def __init__(
        self, control: socket.socket, begin: m.Begin, listen_socket: socket.socket | None
    ) -> None:
        self._control = control
        self._idle_seconds = begin.idle_seconds
        self._contexts = TlsContexts(begin.credentials)
        self._swarm = Swarm(Path(begin.root), begin.node, self._dial)
        self._streams = StreamServers(self._swarm, self._send)
        self._tickets = TicketIssuer()
        self._pending_replies: dict[int, SimpleQueue[_DialReply]] = {}
        self._reverse_channels = ReverseChannels()
        self._call_ids = itertools.count()
        self._direct_failures: dict[str, tuple[float, str]] = {}
        self._links: WeakSet[SocketLink] = WeakSet()
        self._changed = threading.Condition()
        self._active_jobs = 0
        self._listener: Listener | None = None
        if listen_socket is not None:
            self._listener = Listener(
                listen_socket,
                self._contexts,
                self._tickets,
                serve=self._accept,
                on_refused=lambda reason: self._send(m.Refused(why=reason)),
            )
            self._listener.start()

    def run(self) -> None:
        """Handle commands until the daemon exits or shuts down the control socket."""
        while True:
            if not select.select([self._control], [], [], self._idle_seconds)[0]:
                if not self._active_jobs and self._streams.is_idle:
                    self._send(Idle())
                continue
            message, fds = receive_message(self._control, m.mover_decoder.decode)
            if message is None:
                break
            self._handle(message, fds)
        if self._listener is not None:
            self._listener.close()
        self._swarm.close()
        with self._changed:
            self._changed.wait_for(lambda: not self._active_jobs, SHUTDOWN_SECONDS)

    def _send(self, message: m.ToDaemon) -> None:
        with suppress(OSError):  # the daemon has exited, which `run` detects too
            self._control.send(encode(message))

    def _handle(self, message: m.ToMover, fds: list[int]) -> None:
        match message:
            case m.Fetch():
                _start_thread("fetch", lambda: self._fetch(message))
            case m.Cancel(sha256=sha256):
                self._swarm.cancel(sha256)
            case m.Issue():
                ticket = self._tickets.issue(message.peer, message.sha256)
                self._send(m.Issued(call=message.call, ticket=ticket))
            case m.Serve():
                link = SocketLink(socket.socket(fileno=fds[0]), message.peer, message.carrier)
                _start_thread("serve", lambda: self._serve(link, message.sha256))
            case m.DialAndServe():
                _start_thread("serve", lambda: self._dial_and_serve(message))
            case m.Lane() | m.Reversed() | m.Carried() | m.NoAnswer():
                self._pending_replies.pop(message.call).put((message, fds))
            case m.Forget(peer=peer):
                for link in [known for known in self._tracked_links() if known.peer == peer]:
                    _start_thread("forget", link.close)  # closing may block on the peer
            case m.Present():
                self._contexts = TlsContexts(message.credentials)
                if self._listener is not None:
                    self._listener.contexts = self._contexts
            case m.OpenStream() | m.CheckStream() | m.GetTrace() | m.CloseStream():
                self._streams.handle(message, fds)
            case m.Begin():
                raise AssertionError("the mover receives Begin only once")

    def _fetch(self, message: m.Fetch) -> None:
        sha256 = message.order.sha256
        with self._track_job():
            try:
                self._swarm.fetch(
                    message.order, lambda transfer: self._send(m.Moved(transfer=transfer))
                )
                result = m.Fetched(sha256=sha256)
            except BlixardError as error:
                result = m.Fetched(
                    sha256=sha256, code=error.code, message=error.message, field=error.field
                )
            except Exception as error:
                traceback.print_exc()  # stderr goes to the daemon's log
                result = m.Fetched(
                    sha256=sha256, code=Code.INTERNAL, message=f"the transfer failed: {error!r}"
                )
            self._send(result)

    def _serve(self, link: SocketLink, sha256: str) -> None:
        self._track_link(link)
        with self._track_job():
            self._swarm.serve(link, sha256)

    def _accept(self, link: SocketLink, subject: str) -> None:
        """Serve an incoming data channel.

        If the peer has connected in order to send an image (a reverse data channel), pass the
        channel to the waiting thread instead.
        """
        if not subject.startswith(m.REVERSE_SUBJECT_PREFIX):
            self._serve(link, subject)
        elif not self._reverse_channels.deliver(link, subject):
            link.close()

    def _dial_and_serve(self, message: m.DialAndServe) -> None:
        with self._track_job():
            try:
                link = self._open_channel(message.offer, message.subject)
            except (PeerUnreachableError, LinkBrokenError) as error:
                self._send(m.Dialled(call=message.call, problem=str(error)))
                return
            self._send(m.Dialled(call=message.call))
            self._swarm.serve(link, message.sha256)

    def _open_channel(self, offer: ChannelOffer, subject: str) -> SocketLink:
        link = dial(
            offer.host,
            offer.port,
            offer.peer,
            subject=subject,
            ticket=offer.ticket,
            context=self._contexts.client,
        )
        return self._track_link(link)

    def _dial(self, peer: str, sha256: str) -> SocketLink:
        """Connect directly or through the daemons. Implements `swarm.fetching.Dial`."""
        until, direct_failure = self._direct_failures.get(peer, (0.0, ""))
        try:
            return self._connect(peer, sha256, direct_failure if time.monotonic() < until else "")
        except PeerUnreachableError as error:
            self._direct_failures[peer] = time.monotonic() + FORWARDING_SECONDS, str(error)
            return self._connect(peer, sha256, str(error))

    def _connect(self, peer: str, sha256: str, direct_failure: str) -> SocketLink:
        """Ask the daemon for a connection to a peer. No timeout: the daemon always answers.

        :raises PeerUnreachableError: if the daemon offered a data channel that cannot be opened.
        """
        call, replies = next(self._call_ids), SimpleQueue[_DialReply]()
        self._pending_replies[call] = replies
        with self._reverse_channels.expect(peer, m.reverse_subject(call)) as wait_for_channel:
            self._send(m.Dial(call=call, peer=peer, sha256=sha256, no_way=direct_failure))
            answer, fds = replies.get()
            match answer:
                case m.Lane():
                    return self._open_channel(answer.offer, sha256)
                case m.Reversed():
                    return self._track_link(wait_for_channel())
                case m.Carried():
                    link = SocketLink(socket.socket(fileno=fds[0]), peer, answer.carrier)
                    return self._track_link(link)
                case m.NoAnswer():
                    raise LinkBrokenError(answer.why)

    def _track_link(self, link: SocketLink) -> SocketLink:
        with self._changed:
            self._links.add(link)
        return link

    def _tracked_links(self) -> list[SocketLink]:
        with self._changed:
            return list(self._links)

    @contextmanager
    def _track_job(self) -> Iterator[None]:
        with self._changed:
            self._active_jobs += 1
        try:
            yield
        finally:
            with self._changed:
                self._active_jobs -= 1
                self._changed.notify_all()


def lock_store(root: str) -> int:
    """Lock an image store against other movers; return a descriptor that holds the lock.

    The lock is needed because the mover of a killed daemon may briefly still be running.
    """
    directory = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    fcntl.flock(directory, fcntl.LOCK_EX)
    return directory


def _start_thread(name: str, work: Callable[[], None]) -> None:
    threading.Thread(target=work, name=name, daemon=True).start()
