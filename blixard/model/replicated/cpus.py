"""Defines the command that reports a host's CPU topology."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cpu import Topology


class ReportCpuTopology(Value, frozen=True, tag="report_cpu_topology"):
    """Replaces the NUMA nodes and cores of the proposing node."""

    topology: Topology
