"""Links image stores in one process through real socket pairs."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable

from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.swarm.engine import Swarm
from blixard.model.transfer import Carrier


class SwarmNetwork:
    """Connects swarms by name. `wrap` can intercept the link on the fetching side."""

    def __init__(self) -> None:
        self.swarms: dict[str, Swarm] = {}
        self.wrap: Callable[[str, Link], Link] = lambda _, link: link
        self._threads: list[threading.Thread] = []

    def dial_from(self, node: str) -> Callable[[str, str], Link]:
        """Return the `Dial` function of a node."""

        def dial(peer: str, sha256: str) -> Link:
            if peer not in self.swarms:
                raise LinkBrokenError(f"{peer} is not there")
            here, remote_end = socket.socketpair()
            thread = threading.Thread(
                target=self._serve,
                args=(peer, SocketLink(remote_end, node, Carrier.LANE), sha256),
                daemon=True,
            )
            thread.start()
            self._threads.append(thread)  # append after starting: `close` may join it immediately
            return self.wrap(peer, SocketLink(here, peer, Carrier.LANE))

        return dial

    def _serve(self, peer: str, link: Link, sha256: str) -> None:
        self.swarms[peer].serve(link, sha256)

    def close(self) -> None:
        """Close all swarms and wait for the serving threads."""
        for swarm in self.swarms.values():
            swarm.close()
        for thread in self._threads:
            thread.join(10)
            assert not thread.is_alive(), "a thread that serves does not end"
