"""Copies a domain's machine layout into the VM's record, where it outlives the domain."""

from __future__ import annotations

import structlog

from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts

_log = structlog.get_logger(__name__)


async def report_layout(
    ports: ReconcilePorts, record: VmRecord, observed: Observation | None
) -> None:
    """Report the layout if it has changed. Without quorum, a later round tries again."""
    if observed is None or observed.layout is None:
        return
    if observed.layout == record.layout or observed.revision != record.config_revision:
        return
    try:
        await ports.propose(ReportLayout(record.uuid, observed.revision, observed.layout))
    except BlixardError as error:
        _log.info("failed to report the machine layout", vm=record.name, error=str(error))
