"""Lets the collection's modules call simulated daemons. A module must run in a simulated thread."""

from __future__ import annotations

import io
import time
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from ansible_collections.blixard.core.plugins.module_utils import _client, _vms
from blixard.model.errors import BlixardError
from blixard.schema.methods import Kind
from blixard.transport.calls import find_method
from blixard.transport.http.codec import PREFIX, decode_request, encode_error
from blixard.transport.status import http_status
from tests.support.simulation import threads
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.peers import ClientConnection


def connect_modules(cluster: SimulatedCluster, patch: pytest.MonkeyPatch) -> None:
    """Replace the modules' HTTP connections, threads and pauses. Uploads are not supported."""

    def connect(client: object, endpoint: Any, seconds: float) -> _HttpConnection:
        host = cluster.hosts[cluster.storage.device_of(endpoint.path)]
        return _HttpConnection(cluster.connect(host, ""))

    def sleep(seconds: float, real_sleep: Callable[[float], None] = time.sleep) -> None:
        (threads.sleep if threads.can_block() else real_sleep)(seconds)

    patch.setattr(_client.Client, "_connect", connect)
    patch.setattr(_vms, "threading", SimpleNamespace(Thread=_JoinableThread))
    patch.setattr(time, "sleep", sleep)


class _HttpResponse(io.BytesIO):
    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(body)
        self.status = status

    def isclosed(self) -> bool:
        return True


class _HttpConnection:
    sock = None

    def __init__(self, connection: ClientConnection) -> None:
        self._connection = connection

    def request(self, verb: str, path: str, body: bytes, headers: Mapping[str, str]) -> None:
        try:
            self._response = _HttpResponse(200, threads.run(self._call(path, body, headers)))
        except BlixardError as error:
            self._response = _HttpResponse(http_status(error), encode_error(error))

    def getresponse(self) -> _HttpResponse:
        return self._response

    async def _call(self, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        method = find_method(path.removeprefix(PREFIX))
        request, request_id = decode_request(method.request, body), headers["Blixard-Request-Id"]
        if method.kind is Kind.SERVER_STREAM:
            items = self._connection.stream(method, request, request_id=request_id)
            return b"".join([msgspec.json.encode(item) + b"\n" async for item in items])
        options = {"request_id": request_id, "timeout": float(headers["Blixard-Timeout"])}
        return msgspec.json.encode(await self._connection.unary(method, request, **options))


class _JoinableThread(threads.Thread):
    def start(self) -> None:
        self._ended = threads.in_thread(self._target, *self._args)

    def join(self) -> None:
        threads.wait(self._ended)
