"""Declares the RPC of WatchService."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.validate import line
from blixard.services.base.rpc import Rpc, bound
from blixard.services.watch.service import WatchService

CURSOR_MAX = 128

RPCS = (Rpc(r.WatchRequest, bound(WatchService, lambda s: s.watch), {"cursor": line(CURSOR_MAX)}),)
