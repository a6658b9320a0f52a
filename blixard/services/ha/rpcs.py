"""Declares the RPCs for high availability."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import optional
from blixard.model.syntax.validate import VM_NAME
from blixard.services.base.rpc import Rpc
from blixard.services.ha import power_progress, renewal, status

RPCS = (
    Rpc(r.RenewLeaseRequest, renewal.renew_lease),
    Rpc(r.GetHaStatusRequest, status.get_ha_status),
    Rpc(r.PlanHaRequest, status.plan_ha, {"without": optional(VM_NAME)}),
    Rpc(r.SetHaArmedRequest, status.set_ha_armed),
    Rpc(r.EndFailoverWaitRequest, status.end_failover_wait),
    Rpc(r.GetPowerProgressRequest, power_progress.get_power_progress),
)
