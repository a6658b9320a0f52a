"""Runs the main loop of the tunnel process. Each data channel is served in its own thread."""

from __future__ import annotations

import itertools
import select
import socket
import traceback
from contextlib import suppress
from functools import partial
from queue import SimpleQueue

from blixard.dataplane.channel.identity import TUNNELS, Contexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import Listener
from blixard.dataplane.channel.opening import NoWay, dial
from blixard.dataplane.channel.ports import LinkBroken
from blixard.dataplane.channel.tickets import Refusal, Tickets
from blixard.dataplane.sidecar.messages import Idle, Message, encode, hear
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel.carrying import Count
from blixard.dataplane.tunnel.source import Source
from blixard.dataplane.tunnel.target import Target
from blixard.dataplane.tunnel.tunnel import Tunnel, in_thread

COUNT_SECONDS = 1.0


class Worker:
    """Executes the daemon's commands in the tunnel process.

    :param control: the socket to the daemon.
    :param begin: the daemon's first message.
    :param listening: the listening socket for data channels.
    """

    def __init__(self, control: socket.socket, begin: m.Begin, listening: socket.socket) -> None:
        self._control = control
        self._idle_seconds = begin.idle_seconds
        self._silent_seconds = begin.silent_seconds
        self._contexts = Contexts(begin.credentials, TUNNELS)
        self._tickets = Tickets(other=Refusal.OTHER_MIGRATION)
        self._count = Count()
        self._tunnels: dict[int, Tunnel] = {}
        self._targets: dict[int, Target] = {}
        self._answers: dict[int, SimpleQueue[tuple[m.Reached, list[socket.socket]]]] = {}
        self._numbers = itertools.count()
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
            wait = COUNT_SECONDS if self._tunnels else self._idle_seconds
            if not select.select([self._control], [], [], wait)[0]:
                self._tell_count()
                if not self._tunnels and wait == self._idle_seconds:
                    self._say(Idle())
                continue
            message, files = hear(self._control, m.to_carrier.decode)
            if message is None:
                break
            self._take(message, [socket.socket(fileno=file) for file in files])
        tunnels = tuple(self._tunnels.values())
        for tunnel in tunnels:
            tunnel.end("the node is stopping")
        for tunnel in tunnels:
            tunnel.bid_farewell()

    def _say(self, message: Message) -> None:
        with suppress(OSError):  # the daemon has exited, which `run` detects too
            self._control.send(encode(message))

    def _take(self, message: m.ToCarrier, files: list[socket.socket]) -> None:
        match message:
            case m.Admit():
                self._admit(message)
            case m.Open():
                in_thread("open", self._open, message, self._tunnel(message), files)
            case m.Close(tunnel=number, why=why):
                if tunnel := self._tunnels.get(number):
                    tunnel.end(why)
            case m.Reached():
                self._answers.pop(message.call).put((message, files))
            case m.Forget(peer=peer):
                for tunnel in tuple(self._tunnels.values()):
                    if tunnel.peer == peer:
                        tunnel.end(f"{peer} was removed from the cluster")
            case m.Present():
                self._contexts = Contexts(message.credentials, TUNNELS)
                self._listener.contexts = self._contexts
            case m.Begin():
                raise AssertionError("the tunnel process receives Begin only once")

    def _tunnel(self, order: m.Admit | m.Open) -> Tunnel:
        def ended(why: str) -> None:
            self._targets.pop(order.tunnel, None)
            self._tell_count()
            self._say(m.Ended(tunnel=order.tunnel, why=why))
            self._tunnels.pop(order.tunnel, None)

        tunnel = self._tunnels[order.tunnel] = Tunnel(order.peer.name, self._silent_seconds, ended)
        return tunnel

    def _admit(self, order: m.Admit) -> None:
        target = self._targets[order.tunnel] = Target(
            self._tunnel(order),
            order.peer,
            order.operation,
            tickets=self._tickets,
            reach=partial(self._reach, order.tunnel),
            count=self._count,
        )
        self._say(m.Admitted(call=order.call, ticket=target.ticket))

    def _open(self, order: m.Open, tunnel: Tunnel, listening: list[socket.socket]) -> None:
        def dial_to(about: str, ticket: bytes) -> SocketLink:
            context = self._contexts.client
            return dial(
                order.host, order.port, order.peer, about=about, ticket=ticket, context=context
            )

        problem, no_way = "", False
        try:
            Source(tunnel, listening, dial_to, self._count).open(order.operation, order.ticket)
        except (NoWay, LinkBroken) as error:
            problem, no_way = str(error), isinstance(error, NoWay)
        except Exception as error:
            traceback.print_exc()  # stderr goes to the daemon's log
            problem = f"the tunnel failed: {error!r}"
        if problem:
            tunnel.end(problem)
        self._say(m.Opened(call=order.call, problem=problem, no_way=no_way))

    def _serve(self, link: SocketLink, about: str) -> None:
        if not any(target.serves(link, about) for target in tuple(self._targets.values())):
            link.close()  # the channel's tunnel has ended

    def _reach(self, tunnel: int, stream: str) -> socket.socket:
        """Ask the daemon for a socket to a stream's destination. The daemon always answers."""
        call, answer = next(self._numbers), SimpleQueue[tuple[m.Reached, list[socket.socket]]]()
        self._answers[call] = answer
        self._say(m.Reach(call=call, tunnel=tunnel, stream=stream))
        reached, files = answer.get()
        if not files:
            raise ConnectionError(reached.problem)
        return files[0]

    def _tell_count(self) -> None:
        sent, received = self._count.take()
        if sent or received:
            self._say(m.Carried(sent=sent, received=received))
