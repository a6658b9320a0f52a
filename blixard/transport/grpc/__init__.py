"""The gRPC transport, over Unix sockets and TLS.

Start with `blixard.transport.grpc.server` and `blixard.transport.grpc.handlers`. The public API is
served by a custom asyncio server (`blixard.transport.grpc.listener`,
docs/design/transports.md#the-api-server). The client and the node-to-node code in
`blixard.transport.grpc.peer` use grpc.aio.
"""

from blixard.transport.grpc.client import GrpcClient
from blixard.transport.grpc.server import GrpcServer

__all__ = ["GrpcClient", "GrpcServer"]
