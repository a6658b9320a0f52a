"""Holds back the background part of image transfers in real daemons."""

from __future__ import annotations

from pathlib import Path

_PRELUDE = """
import os
from msgspec.structs import replace
from blixard.reconcile.images import steps
build = steps.build_fetch_request
steps.build_fetch_request = lambda *arguments: replace(
    build(*arguments), max_bytes_per_second=1 if os.path.exists({flag!r}) else None
)
"""


def hold_back_fill(flag: Path) -> str:
    """Return a daemon's prelude that limits the rate of transfers that begin while `flag` exists.

    The limit applies only to the fill, so a guest gets exactly the chunks that it asks for.
    """
    return _PRELUDE.format(flag=str(flag))
