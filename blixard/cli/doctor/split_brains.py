"""Checks whether a VM ran on two hosts after a failover."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level


def check_split_brains(facts: Facts) -> Iterator[Finding]:
    """Warn about split brains.

    This is only a warning, because the host works. However, an operator must review the data that
    has diverged.
    """
    if count := facts.daemon.split_brains:
        yield Finding(
            check="split brain",
            level=Level.WARN,
            message=f"VMs that kept running on their old host after a failover: {count}",
            remedy="blixard vm old-disk list; save the data that you need, then delete the disk",
        )
