"""Watches the host's network devices and firewall through netlink."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

import structlog

_NETLINK_NETFILTER, _NFTABLES_GROUP = 12, 1 << 6  # NFNLGRP_NFTABLES is group 7
_LINK_GROUP = 1  # RTMGRP_LINK

_log = structlog.get_logger(__name__)


def watch_ruleset(on_change: Callable[[], None]) -> AbstractContextManager[None]:
    """Call `on_change` on the running event loop after any change to the nftables ruleset."""
    return _watch(_NETLINK_NETFILTER, _NFTABLES_GROUP, on_change)


def watch_links(on_change: Callable[[], None]) -> AbstractContextManager[None]:
    """Call `on_change` on the running event loop after any change to a network device."""
    return _watch(socket.NETLINK_ROUTE, _LINK_GROUP, on_change)


@contextmanager
def _watch(protocol: int, group: int, on_change: Callable[[], None]) -> Iterator[None]:
    def drain() -> None:
        with suppress(OSError):  # no more events, or so many that the kernel dropped some
            while events.recv(1):
                pass
        on_change()

    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    try:
        events = socket.socket(socket.AF_NETLINK, kind, protocol)
    except OSError as error:
        _log.warning("cannot watch the host's firewall or devices", error=str(error))
        yield
        return
    with events:
        with suppress(PermissionError):  # a daemon without CAP_NET_ADMIN has no table to restore
            events.bind((0, group))
        loop = asyncio.get_running_loop()
        loop.add_reader(events, drain)
        try:
            yield
        finally:
            loop.remove_reader(events)
