"""Reads and advances the capture markers in a data directory or a directory pool. Functions block.

A marker has the time of its disk's latest replication or backup, in Unix milliseconds.
"""

from __future__ import annotations

from blixard.hypervisor.host.files import make_directory, write_private
from blixard.hypervisor.host.layout import Layout


def load(layout: Layout, name: str) -> int | None:
    """Return a marker's time; 0 if there is no marker, and None if the marker is damaged."""
    try:
        return int(layout.capture_marker(name).read_bytes())
    except FileNotFoundError:
        return 0
    except ValueError:
        return None


def advance(layout: Layout, name: str, at_ms: int) -> None:
    """Durably raise a marker to `at_ms`. A marker never falls, even if the clock does."""
    path = layout.capture_marker(name)
    if not path.parent.exists():
        make_directory(path.parent)
    write_private(path, b"%d\n" % max(at_ms, load(layout, name) or 0))
