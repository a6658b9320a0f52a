"""Declares the RPC that lists a tenant's resources."""

from __future__ import annotations

from blixard.model.requests.policies import GetTenantRequest
from blixard.services.base.rpc import Rpc
from blixard.services.tenants.service import get_tenant
from blixard.services.validation.fields import ANY_TENANT, required

RPCS = (
    Rpc(GetTenantRequest, get_tenant, {"tenant": required("the name of a tenant", ANY_TENANT)}),
)
