"""The Python client library: `AsyncClient` for asyncio, and the blocking `Client` for scripts.

Both clients have the same methods, and raise `blixard.model.errors.BlixardError`. Start with
`blixard.client.aio` for the constructor, and `blixard.client.calls` for the methods.

A call such as ``client.start_vm("web1")`` takes these steps:

1. `Client` hands the call to an `AsyncClient` on a background event loop.
2. The method in `blixard.client.calls.vms` builds a `StartVmRequest`.
3. `blixard.client.caller` generates a request ID, and retries as `RetryPolicy` allows.
4. `blixard.client.failover` chooses an endpoint, and tries the next if it is unreachable.
5. The transport that `blixard.client.connect` opened (HTTP, gRPC or QUIC) sends the request.
6. The reply's warnings go to `on_warning`, and the method returns the `Vm`.

Every attempt uses the same request ID, so the cluster applies a change only once.
"""

from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.client.retry import RetryPolicy

__all__ = ["AsyncClient", "Client", "RetryPolicy"]
