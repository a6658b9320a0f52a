"""Makes an extracted version write data that a test can open on any later date.

The version runs in the year 2020, and its certificates, sessions and deleted VMs last a century.
"""

from __future__ import annotations

import runpy
import time
from datetime import UTC, datetime
from pathlib import Path

from tests.support.clocks.wall_clock import WallClock

_START = datetime(2020, 1, 1, tzinfo=UTC)
_DAYS = 36500
SECONDS = _DAYS * 86400
SETTINGS = {"ui.session_seconds": str(SECONDS)}
KEEP_TRASH = f"\nfrom blixard.reconcile.deletion import entries; entries.TRASH_DAYS = {_DAYS}"
"""A line for the prelude of the current daemon. A trash entry does not store its expiry."""
_EDITS = (
    ("security/certificates.py", "timedelta(days=3650)", f"timedelta(days={_DAYS})"),
    ("security/certificates.py", "timedelta(days=365)", f"timedelta(days={_DAYS})"),
    ("config/settings.py", "ge=60, le=604_800", "ge=60"),
    ("model/deleted_vm.py", "365 * 86_400", str(SECONDS)),
    ("model/trash.py", "TRASH_DAYS = 7", f"TRASH_DAYS = {_DAYS}"),
)


def backdate(old_version: Path) -> None:
    """Change the version's clock and lifetimes. Its daemons also need `SETTINGS`.

    The clock of this process changes too, because a daemon refuses request IDs from the future.
    """
    for name, old, new in _EDITS:
        path = old_version / "blixard" / name
        if not path.exists():  # an older version lacks the feature
            continue
        assert old in path.read_text(), f"{name} has no {old}"
        path.write_text(path.read_text().replace(old, new))
    clock = WallClock(old_version / "clock", int(_START.timestamp() - time.time()))
    startup = old_version / "sitecustomize.py"
    startup.write_text(clock.prelude)
    runpy.run_path(str(startup))
