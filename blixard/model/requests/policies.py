"""Requests and replies of PolicyService and QuotaService; see `blixard.model.requests`."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.governing import (
    Amounts,
    BackupAmounts,
    ExtraAmounts,
    Policy,
    TenantQuota,
    TenantResource,
    VmLimits,
)


class ListPoliciesRequest(Value, frozen=True):
    pass


class ListPoliciesReply(Value, frozen=True):
    policies: tuple[Policy, ...] = ()


class SetPolicyRequest(Value, frozen=True):
    """`text` is one or more policies in Cedar."""

    name: str = ""
    text: str = ""
    expect_revision: int = 0
    create_only: bool = False


class DeletePolicyRequest(Value, frozen=True):
    name: str = ""


class PolicyReply(Value, frozen=True):
    """`policy` is None after a deletion.

    `warnings` name the parts that can never match, and the administrators who are locked out.
    """

    changed: bool = False
    policy: Policy | None = None
    warnings: tuple[str, ...] = ()


class CheckPolicyRequest(Value, frozen=True):
    text: str = ""


class CheckPolicyReply(Value, frozen=True):
    """`policies` is the number of policies in the text. `warnings` are as in `PolicyReply`."""

    policies: int = 0
    warnings: tuple[str, ...] = ()


class SetTenantQuotaRequest(Value, frozen=True):
    """`limits` replace the current limits; 0 means unlimited.

    Without `backup_limits`, `extra_limits` or `vm_limits`, those limits are unchanged.
    """

    tenant: str = ""
    limits: Amounts = Amounts()
    backup_limits: BackupAmounts | None = None
    expect_revision: int = 0
    extra_limits: ExtraAmounts | None = None
    vm_limits: VmLimits | None = None
    create_only: bool = False


class GetTenantQuotaRequest(Value, frozen=True):
    tenant: str = ""


class ListTenantQuotasRequest(Value, frozen=True):
    pass


class ListTenantQuotasReply(Value, frozen=True):
    quotas: tuple[TenantQuota, ...] = ()


class RemoveTenantQuotaRequest(Value, frozen=True):
    tenant: str = ""


class TenantQuotaReply(Value, frozen=True):
    changed: bool = False
    quota: TenantQuota | None = None
    warnings: tuple[str, ...] = ()


class GetTenantRequest(Value, frozen=True):
    """`plan_removal` adds the commands that remove each resource. The call changes nothing."""

    tenant: str = ""
    plan_removal: bool = False


class GetTenantReply(Value, frozen=True):
    """`resources` are in the order of their removal. `warnings` say what the list may lack."""

    resources: tuple[TenantResource, ...] = ()
    warnings: tuple[str, ...] = ()
