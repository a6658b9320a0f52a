"""Declares the RPCs for tokens, sessions, policies and quotas."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import invalid
from blixard.model.requests import policies as g
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule
from blixard.model.syntax.validate import TOKEN_ID, VM_NAME, line
from blixard.security.policy import DELEGABLE, has_permission
from blixard.services.access import allowed, sign_in_links
from blixard.services.access.policies_quotas import PolicyService, QuotaService
from blixard.services.access.tokens import TokenService
from blixard.services.base.rpc import Rpc
from blixard.services.validation import policies as policy_checks
from blixard.services.validation.fields import (
    ANY_TENANT,
    DAY_SECONDS,
    NAME,
    SECRET,
    TENANT,
    required,
    seconds,
)

TOKEN_SECONDS_MAX = 10 * 365 * DAY_SECONDS
TOKEN_TENANTS_MAX = 32
TOKEN_NAME_MAX = 128


def _check_tenants(value: tuple[str, ...], field: str) -> None:
    if len(value) > TOKEN_TENANTS_MAX:
        raise invalid(field, f"too many tenants ({len(value)}): the maximum is {TOKEN_TENANTS_MAX}")
    for tenant in value:
        v.tenant(tenant, field)


_TENANTS = Rule(
    _check_tenants,
    {"maxItems": TOKEN_TENANTS_MAX, "items": {"type": "string", **TENANT.keywords}},
)
_QUOTA = {
    "tenant": required(
        "the tenant that the quota applies to", policy_checks.tenant_or_default(ANY_TENANT)
    )
}
_POLICY_TEXT = {"text": policy_checks.POLICY_TEXT}


def _check_create_token(request: r.CreateTokenRequest) -> None:
    if not request.delegated:
        return
    if not request.tenants:
        raise invalid(
            "delegated",
            "applies only to a token with tenants: a token without tenants already covers the "
            "entire cluster",
        )
    allowed_roles = [
        role for role in Role if any(has_permission(role, permission) for permission in DELEGABLE)
    ]
    if request.role not in allowed_roles:
        names = " or ".join(role.value for role in allowed_roles)
        raise invalid(
            "role",
            "a delegated token manages tokens and reads the audit log, which requires role "
            f"{names}",
        )


_tokens, _policies, _quotas = TokenService(), PolicyService(), QuotaService()

RPCS = (
    Rpc(
        r.CreateTokenRequest,
        _tokens.create_token,
        {
            **SECRET,
            "name": required(
                "a name that identifies the token's user or purpose",
                line(TOKEN_NAME_MAX),
                minLength=1,
            ),
            "role": required("admin, operator, viewer, auditor or metrics"),
            "ttl_seconds": seconds(TOKEN_SECONDS_MAX),
            "tenants": _TENANTS,
        },
        check=_check_create_token,
    ),
    Rpc(r.ListTokensRequest, _tokens.list_tokens),
    Rpc(r.RevokeTokenRequest, _tokens.revoke_token, {"id": TOKEN_ID}),
    Rpc(r.WhoAmIRequest, allowed.who_am_i),
    Rpc(r.ListAllowedActionsRequest, allowed.list_allowed_actions, NAME),
    Rpc(
        r.CreateSignInLinkRequest,
        sign_in_links.create_sign_in_link,
        {**SECRET, "tenants": _TENANTS, "valid_for_seconds": seconds(r.LINK_SECONDS_MAX)},
    ),
    Rpc(r.ListSessionsRequest, sign_in_links.list_sessions),
    Rpc(g.ListPoliciesRequest, _policies.list_policies),
    Rpc(g.SetPolicyRequest, _policies.set_policy, {"name": VM_NAME, **_POLICY_TEXT}),
    Rpc(g.DeletePolicyRequest, _policies.delete_policy, NAME),
    Rpc(g.CheckPolicyRequest, _policies.check_policy, _POLICY_TEXT),
    Rpc(
        g.SetTenantQuotaRequest,
        _quotas.set_tenant_quota,
        {
            **_QUOTA,
            "limits": policy_checks.LIMITS,
            "backup_limits": policy_checks.BACKUP_LIMITS,
            "extra_limits": policy_checks.EXTRA_LIMITS,
            "vm_limits": policy_checks.VM_LIMITS,
        },
    ),
    Rpc(g.GetTenantQuotaRequest, _quotas.get_tenant_quota, _QUOTA),
    Rpc(g.ListTenantQuotasRequest, _quotas.list_tenant_quotas),
    Rpc(g.RemoveTenantQuotaRequest, _quotas.remove_tenant_quota, _QUOTA),
)
