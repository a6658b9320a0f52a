"""The intervals of the notification loops. docs/design/monitoring.md lists them too."""

from __future__ import annotations

TICK_SECONDS = 1.0
"""How often a node looks for messages that are due."""
CHECK_SECONDS = 5.0
"""How often the leader computes the list of problems, and each node confirms the quorum."""
APPEAR_SECONDS = 5.0
"""How long a problem must be listed before it is announced."""
CLEAR_SECONDS = 30.0
"""How long a problem must be absent before it counts as cleared."""
FAILOVER_SECONDS = 300.0
"""How long the outage of a VM is not announced while the VM is expected to fail over."""
NO_QUORUM_SECONDS = 30.0
"""How long a node must lack the quorum before it reports that. An election takes less time."""
GROUP_SECONDS = 15.0
"""A message waits until no event has arrived for this long.

The value exceeds CHECK_SECONDS plus APPEAR_SECONDS, so that the problems that a failover leaves
behind join the failover's message.
"""
GROUP_SECONDS_MAX = 60.0
RETRY_SECONDS = 10.0
RETRY_SECONDS_MAX = 300.0


def retry_seconds(failures: int) -> float:
    """Return the pause after a number of consecutive failures. The pause doubles each time."""
    return min(RETRY_SECONDS * 2.0 ** min(failures - 1, 16), RETRY_SECONDS_MAX)
