"""Declares the RPCs for security groups."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import NO_RULE, optional
from blixard.model.syntax.validate import VM_NAME
from blixard.services.base.rpc import Rpc
from blixard.services.security_groups import service
from blixard.services.validation.fields import TENANT
from blixard.services.validation.security_groups import MASK, check_set_security_group

_NAME, _TENANT = {"name": VM_NAME}, {"tenant": optional(TENANT)}

RPCS = (
    Rpc(
        r.SetSecurityGroupRequest,
        service.set_group,
        {"spec": NO_RULE._replace(required=True), "update_mask": MASK, **_TENANT},
        check=check_set_security_group,
    ),
    Rpc(r.DeleteSecurityGroupRequest, service.delete_group, _NAME | _TENANT),
    Rpc(r.GetSecurityGroupRequest, service.get_group, _NAME),
    Rpc(r.ListSecurityGroupsRequest, service.list_groups, _TENANT),
)
