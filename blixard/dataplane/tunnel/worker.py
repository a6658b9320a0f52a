"""Runs the main loop of the tunnel process. Each data channel is served in its own thread.

The tunnel process forwards local Unix sockets to other nodes. A data channel is a direct TLS
connection between two nodes for bulk data.
"""

from __future__ import annotations

import itertools
import select
import socket
import traceback
from contextlib import suppress
from functools import partial
from queue import SimpleQueue

from blixard.dataplane.channel.handshake import PeerUnreachableError, dial
from blixard.dataplane.channel.identity import TUNNEL_ALPN, TlsContexts
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.listener import Listener
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.channel.tickets import RefusalReason, TicketIssuer
from blixard.dataplane.sidecar.messages import Idle, Message, encode, receive_message
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel.forwarding import ByteCounter
from blixard.dataplane.tunnel.source import TunnelSource
from blixard.dataplane.tunnel.target import TunnelTarget
from blixard.dataplane.tunnel.tunnel import Tunnel, start_thread

REPORT_SECONDS = 1.0


class Worker:
    """Executes the commands of blixardd (the daemon) in the tunnel process.

    :param control: the socket to the daemon.
    :param begin: the daemon's first message.
    :param listen_socket: the listening socket for data channels.
    """

    def __init__(
        self, control: socket.socket, begin: m.Begin, listen_socket: socket.socket
    ) -> None:
        self._control = control
        self._idle_seconds = begin.idle_seconds
        self._timeout_seconds = begin.silent_seconds
        self._contexts = TlsContexts(begin.credentials, TUNNEL_ALPN)
        self._tickets = TicketIssuer(mismatch_reason=RefusalReason.OTHER_MIGRATION)
        self._counter = ByteCounter()
        self._tunnels: dict[int, Tunnel] = {}
        self._targets: dict[int, TunnelTarget] = {}
        self._pending_replies: dict[int, SimpleQueue[tuple[m.Reached, list[socket.socket]]]] = {}
        self._call_ids = itertools.count()
        self._listener = Listener(
            listen_socket,
            self._contexts,
            self._tickets,
            serve=self._serve,
            on_refused=lambda why: self._send(m.Refused(why=why)),
        )
        self._listener.start()

    def run(self) -> None:
        """Handle commands until the daemon exits or shuts down the control socket."""
        while True:
            timeout = REPORT_SECONDS if self._tunnels else self._idle_seconds
            if not select.select([self._control], [], [], timeout)[0]:
                self._report_bytes()
                if not self._tunnels and timeout == self._idle_seconds:
                    self._send(Idle())
                continue
            message, files = receive_message(self._control, m.tunnel_process_decoder.decode)
            if message is None:
                break
            self._handle(message, [socket.socket(fileno=file) for file in files])
        tunnels = tuple(self._tunnels.values())
        for tunnel in tunnels:
            tunnel.end("the node is stopping")
        for tunnel in tunnels:
            tunnel.wait_peer_notified()

    def _send(self, message: Message) -> None:
        with suppress(OSError):  # the daemon has exited, which `run` detects too
            self._control.send(encode(message))

    def _handle(self, message: m.ToTunnelProcess, files: list[socket.socket]) -> None:
        match message:
            case m.Admit():
                self._admit(message)
            case m.Open():
                start_thread("open", self._open, message, self._create_tunnel(message), files)
            case m.Close(tunnel=number, why=why):
                if tunnel := self._tunnels.get(number):
                    tunnel.end(why)
            case m.Reached():
                self._pending_replies.pop(message.call).put((message, files))
            case m.Forget(peer=peer):
                for tunnel in tuple(self._tunnels.values()):
                    if tunnel.peer == peer:
                        tunnel.end(f"{peer} was removed from the cluster")
            case m.Present():
                self._contexts = TlsContexts(message.credentials, TUNNEL_ALPN)
                self._listener.contexts = self._contexts
            case m.Begin():
                raise AssertionError("the tunnel process receives Begin only once")

    def _create_tunnel(self, request: m.Admit | m.Open) -> Tunnel:
        def on_end(reason: str) -> None:
            self._targets.pop(request.tunnel, None)
            self._report_bytes()
            self._send(m.Ended(tunnel=request.tunnel, why=reason))
            self._tunnels.pop(request.tunnel, None)

        tunnel = self._tunnels[request.tunnel] = Tunnel(
            request.peer.name, self._timeout_seconds, on_end
        )
        return tunnel

    def _admit(self, request: m.Admit) -> None:
        target = self._targets[request.tunnel] = TunnelTarget(
            self._create_tunnel(request),
            request.peer,
            request.operation,
            tickets=self._tickets,
            connect_stream=partial(self._connect_stream, request.tunnel),
            counter=self._counter,
        )
        self._send(m.Admitted(call=request.call, ticket=target.ticket))

    def _open(self, request: m.Open, tunnel: Tunnel, listen_sockets: list[socket.socket]) -> None:
        def dial_to(subject: str, ticket: bytes) -> SocketLink:
            context = self._contexts.client
            return dial(
                request.host,
                request.port,
                request.peer,
                subject=subject,
                ticket=ticket,
                context=context,
            )

        problem, unreachable = "", False
        try:
            TunnelSource(tunnel, listen_sockets, dial_to, self._counter).open(
                request.operation, request.ticket
            )
        except (PeerUnreachableError, LinkBrokenError) as error:
            problem, unreachable = str(error), isinstance(error, PeerUnreachableError)
        except Exception as error:
            traceback.print_exc()  # stderr goes to the daemon's log
            problem = f"the tunnel failed: {error!r}"
        if problem:
            tunnel.end(problem)
        self._send(m.Opened(call=request.call, problem=problem, no_way=unreachable))

    def _serve(self, link: SocketLink, subject: str) -> None:
        if not any(target.try_serve(link, subject) for target in tuple(self._targets.values())):
            link.close()  # the channel's tunnel has ended

    def _connect_stream(self, tunnel: int, stream: str) -> socket.socket:
        """Ask the daemon to connect to the local socket that receives `stream`, such as "disks".

        No timeout is needed, because the daemon always answers.
        """
        call, answer = next(self._call_ids), SimpleQueue[tuple[m.Reached, list[socket.socket]]]()
        self._pending_replies[call] = answer
        self._send(m.Reach(call=call, tunnel=tunnel, stream=stream))
        reached, files = answer.get()
        if not files:
            raise ConnectionError(reached.problem)
        return files[0]

    def _report_bytes(self) -> None:
        sent, received = self._counter.take()
        if sent or received:
            self._send(m.Carried(sent=sent, received=received))
