"""Runs the main loop of the mover process. Each transfer and each link has its own thread."""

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

from blixard.dataplane.channel.identity import Contexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import Listener
from blixard.dataplane.channel.opening import NoWay, dial
from blixard.dataplane.channel.ports import LinkBroken
from blixard.dataplane.channel.tickets import Tickets
from blixard.dataplane.sidecar.messages import Idle, encode, hear
from blixard.images.mover import messages as m
from blixard.images.swarm.engine import Swarm
from blixard.model.errors import BlixardError, Code

ENDING_SECONDS = 30.0
"""How long transfers may take to save their state during shutdown."""
NO_WAY_SECONDS = 60.0
"""After a direct data channel to a peer fails, the daemon relays new connections for this long."""

_Answer = tuple[m.Lane | m.Carried | m.NoAnswer, list[int]]


class Worker:
    """Executes the daemon's commands in the mover process.

    :param control: the socket to the daemon.
    :param begin: the daemon's first message.
    :param listening: the listening socket for data channels, or None if this node accepts none.
    """

    def __init__(
        self, control: socket.socket, begin: m.Begin, listening: socket.socket | None
    ) -> None:
        self._control = control
        self._idle_seconds = begin.idle_seconds
        self._contexts = Contexts(begin.credentials)
        self._swarm = Swarm(Path(begin.root), begin.node, self._dial)
        self._tickets = Tickets()
        self._answers: dict[int, SimpleQueue[_Answer]] = {}
        self._numbers = itertools.count()
        self._no_way: dict[str, tuple[float, str]] = {}
        self._links: WeakSet[SocketLink] = WeakSet()
        self._changed = threading.Condition()
        self._busy = 0
        self._listener: Listener | None = None
        if listening is not None:
            self._listener = Listener(
                listening,
                self._contexts,
                self._tickets,
                serve=self._serve,
                refused=lambda why: self._say(m.Refused(why=why)),
            )
            self._listener.start()

    def run(self) -> None:
        """Handle commands until the daemon exits or shuts down the control socket."""
        while True:
            if not select.select([self._control], [], [], self._idle_seconds)[0]:
                if not self._busy:
                    self._say(Idle())
                continue
            message, files = hear(self._control, m.to_mover.decode)
            if message is None:
                break
            self._take(message, files)
        if self._listener is not None:
            self._listener.close()
        self._swarm.close()
        with self._changed:
            self._changed.wait_for(lambda: not self._busy, ENDING_SECONDS)

    def _say(self, message: m.ToDaemon) -> None:
        with suppress(OSError):  # the daemon has exited, which `run` detects too
            self._control.send(encode(message))

    def _take(self, message: m.ToMover, files: list[int]) -> None:
        match message:
            case m.Fetch():
                _in_thread("fetch", lambda: self._fetch(message))
            case m.Cancel(sha256=sha256):
                self._swarm.cancel(sha256)
            case m.Issue():
                ticket = self._tickets.issue(message.peer, message.sha256)
                self._say(m.Issued(call=message.call, ticket=ticket))
            case m.Serve():
                link = SocketLink(socket.socket(fileno=files[0]), message.peer, message.carrier)
                _in_thread("serve", lambda: self._serve(link, message.sha256))
            case m.Lane() | m.Carried() | m.NoAnswer():
                self._answers.pop(message.call).put((message, files))
            case m.Forget(peer=peer):
                for link in [known for known in self._known() if known.peer == peer]:
                    _in_thread("forget", link.close)  # closing may block on the peer
            case m.Present():
                self._contexts = Contexts(message.credentials)
                if self._listener is not None:
                    self._listener.contexts = self._contexts
            case m.Begin():
                raise AssertionError("the mover receives Begin only once")

    def _fetch(self, message: m.Fetch) -> None:
        sha256 = message.order.sha256
        with self._working():
            try:
                self._swarm.fetch(message.order, lambda now: self._say(m.Moved(transfer=now)))
                ended = m.Fetched(sha256=sha256)
            except BlixardError as error:
                ended = m.Fetched(
                    sha256=sha256, code=error.code, message=error.message, field=error.field
                )
            except Exception as error:
                traceback.print_exc()  # stderr goes to the daemon's log
                ended = m.Fetched(
                    sha256=sha256, code=Code.INTERNAL, message=f"the transfer failed: {error!r}"
                )
            self._say(ended)

    def _serve(self, link: SocketLink, sha256: str) -> None:
        self._keep(link)
        with self._working():
            self._swarm.serve(link, sha256)

    def _dial(self, peer: str, sha256: str) -> SocketLink:
        """Connect directly or by relay. Implements `blixard.images.swarm.fetching.Dial`."""
        until, no_way = self._no_way.get(peer, (0.0, ""))
        answer, files = self._ask(peer, sha256, no_way if time.monotonic() < until else "")
        if isinstance(answer, m.Lane):
            try:
                lane = dial(
                    answer.offer.host,
                    answer.offer.port,
                    answer.offer.peer,
                    about=sha256,
                    ticket=answer.offer.ticket,
                    context=self._contexts.client,
                )
                return self._keep(lane)
            except NoWay as error:
                self._no_way[peer] = time.monotonic() + NO_WAY_SECONDS, str(error)
                answer, files = self._ask(peer, sha256, str(error))
        if not isinstance(answer, m.Carried):
            raise LinkBroken(
                answer.why
                if isinstance(answer, m.NoAnswer)
                else "no connection to the node is available"
            )
        return self._keep(SocketLink(socket.socket(fileno=files[0]), peer, answer.carrier))

    def _ask(self, peer: str, sha256: str, no_way: str) -> _Answer:
        """Ask the daemon for a connection to a peer. The daemon always answers."""
        call, answer = next(self._numbers), SimpleQueue[_Answer]()
        self._answers[call] = answer
        self._say(m.Dial(call=call, peer=peer, sha256=sha256, no_way=no_way))
        return answer.get()

    def _keep(self, link: SocketLink) -> SocketLink:
        with self._changed:
            self._links.add(link)
        return link

    def _known(self) -> list[SocketLink]:
        with self._changed:
            return list(self._links)

    @contextmanager
    def _working(self) -> Iterator[None]:
        with self._changed:
            self._busy += 1
        try:
            yield
        finally:
            with self._changed:
                self._busy -= 1
                self._changed.notify_all()


def alone(root: str) -> int:
    """Lock a store against other movers. The mover of a killed daemon may briefly still be running.

    Return a descriptor that holds the lock until it is closed.
    """
    directory = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    fcntl.flock(directory, fcntl.LOCK_EX)
    return directory


def _in_thread(name: str, work: Callable[[], None]) -> None:
    threading.Thread(target=work, name=name, daemon=True).start()
