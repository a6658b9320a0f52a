"""Whether the daemon can write to its stores for backups: it alone sees them as its unit does."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.sizes import format_bytes

LOW_BYTES = 1 << 30


def backup_stores(facts: Facts) -> Iterator[Finding]:
    """One for each. VMs run without them, so none makes the command fail."""
    if facts.daemon.stores_problem:
        message = f"the daemon does not say how its stores are: {facts.daemon.stores_problem}"
        yield Finding(
            check="backups", level=Level.WARN, message=message, remedy="blixard vm backup stores"
        )
    for one in facts.daemon.stores:
        room = f"store {one.name} ({one.path}) has {format_bytes(one.free_bytes)} free"
        if one.problem:
            yield Finding(check="backups", level=Level.WARN, message=one.problem)
        elif one.free_bytes < LOW_BYTES:
            remedy = "delete backups, or give it more room"
            yield Finding(check="backups", level=Level.WARN, message=room, remedy=remedy)
        else:
            yield Finding(check="backups", level=Level.OK, message=room)
