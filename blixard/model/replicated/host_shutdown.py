"""Defines the command with which a member announces the shutdown of its host."""

from __future__ import annotations

from blixard.model.base import Value


class ReportHostShutdown(Value, frozen=True, tag="report_host_shutdown"):
    """Records that the proposer's host is shutting down, or that its daemon is running again.

    Unlike `ReleaseLease`, the command needs no lease, and has no effect on fencing.
    """

    is_shutting_down: bool
