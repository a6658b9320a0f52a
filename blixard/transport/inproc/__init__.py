"""The in-process transport, which calls a dispatcher directly.

See `blixard.transport.inproc.transport`.
"""

from blixard.transport.inproc.transport import InprocTransport

__all__ = ["InprocTransport"]
