"""The command that records a VM's machine layout."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.machine_layout import MachineLayout


class ReportLayout(Value, frozen=True, tag="report_layout"):
    """Reports the layout of the domain that the VM's node has defined for `config_revision`."""

    uuid: str
    config_revision: int
    layout: MachineLayout
