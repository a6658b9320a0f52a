"""Names one ALPN protocol per service, such as ``blixard/vm-image/1`` for VmImageService.

A connection carries the calls of one service, so that health checks do not share a congestion
window with image transfers.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from blixard.model.errors import invalid
from blixard.schema.methods import METHODS
from blixard.transport.quic.framing import VERSION

_WORD_BOUNDARY = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")


def alpn(service: str) -> str:
    """Return the ALPN protocol of a service."""
    words = _WORD_BOUNDARY.sub("-", service.removesuffix("Service")).lower()
    return f"blixard/{words}/{VERSION}"


ALPNS: dict[str, str] = {method.service: alpn(method.service) for method in METHODS}
"""The protocol of each service."""

_OPTIONAL_ALPNS = frozenset({ALPNS["VmService"], ALPNS["VmImageService"]})


def served_alpns(configured: Collection[str]) -> tuple[str, ...]:
    """Return the protocols that a node serves.

    The VM and image protocols are served only if `configured` lists them. All other protocols are
    always served.

    :raises BlixardError: INVALID_ARGUMENT for a name that belongs to no service.
    """
    known = tuple(ALPNS.values())
    for name in configured:
        if name not in known:
            raise invalid(
                "transport.iroh.alpn_protocols",
                f"{name!r} is not the ALPN protocol of a service: expected one of "
                f"{', '.join(known)}",
            )
    return tuple(name for name in known if name in configured or name not in _OPTIONAL_ALPNS)
