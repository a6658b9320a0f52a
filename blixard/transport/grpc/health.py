"""Implements grpc.health.v1 from the daemon's readiness.

The servicer of grpcio-health-checking must be notified of changes. The servicer in this module
queries the dispatcher instead, so its answer is never stale.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from typing import Any

import grpc
from grpc_health.v1 import health, health_pb2

from blixard.aiokit.wakeup import wait_for_event
from blixard.services.base.call import Dispatcher

# Readiness has no change event, so watchers poll at this interval.
_WATCH_SECONDS = 1.0


class Health:
    """Reports SERVING while the daemon is ready, for the server ("") and for each service."""

    def __init__(self, dispatcher: Dispatcher, services: frozenset[str]) -> None:
        self._dispatcher = dispatcher
        self._services = services | {""}
        self._closing = asyncio.Event()

    def generic_handler(self) -> Any:
        """Return the service as a generic handler.

        The generated ``add_HealthServicer_to_server`` registers the methods instead. grpc serves
        registered methods before any generic handler, which would bypass the token check.
        """
        codec = (
            health_pb2.HealthCheckRequest.FromString,
            health_pb2.HealthCheckResponse.SerializeToString,
        )
        methods = {
            "Check": grpc.unary_unary_rpc_method_handler(self.Check, *codec),
            "Watch": grpc.unary_stream_rpc_method_handler(self.Watch, *codec),
        }
        return grpc.method_handlers_generic_handler(health.SERVICE_NAME, methods)

    def close(self) -> None:
        """Send NOT_SERVING to watchers and end their streams."""
        self._closing.set()

    async def Check(self, request: Any, context: Any) -> Any:  # noqa: N802 - the protocol's name
        """Return the status of one service, or NOT_FOUND if it is not served here."""
        if request.service not in self._services:
            await context.abort(
                grpc.StatusCode.NOT_FOUND, f"there is no service {request.service!r}"
            )
        return health_pb2.HealthCheckResponse(status=self._status(request.service))

    async def Watch(  # noqa: N802 - the protocol's name
        self,
        request: Any,
        context: Any,
    ) -> AsyncGenerator[Any, None]:
        """Yield the current status and every change."""
        last = None
        while True:
            status = self._status(request.service)
            if status != last:
                yield health_pb2.HealthCheckResponse(status=status)
                last = status
            if self._closing.is_set():
                return
            await wait_for_event(self._closing, _WATCH_SECONDS)

    def _status(self, service: str) -> Any:
        response = health_pb2.HealthCheckResponse
        if service not in self._services:
            return response.SERVICE_UNKNOWN
        if self._closing.is_set() or self._dispatcher.readiness():
            return response.NOT_SERVING
        return response.SERVING
