"""The gRPC transport, over Unix sockets and TLS.

Start with `blixard.transport.grpc.server` and `blixard.transport.grpc.handlers`. The node-to-node
code is in `blixard.transport.grpc.peer`. All servers and clients use grpc.aio.
"""

from blixard.transport.grpc.client import GrpcClient
from blixard.transport.grpc.server import GrpcServer

__all__ = ["GrpcClient", "GrpcServer"]
