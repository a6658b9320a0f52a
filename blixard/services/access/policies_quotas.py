"""Implements PolicyService (Cedar policies) and QuotaService (tenant quotas)."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import compute
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import (
    BackupAmounts,
    ExtraAmounts,
    Policy,
    PolicyRecord,
    QuotaRecord,
    TenantQuota,
    VmLimits,
)
from blixard.model.replicated import commands as c
from blixard.model.requests import policies as r
from blixard.reconcile.backup import quota as backup_quota
from blixard.schema.methods import METHODS
from blixard.security import cedar
from blixard.security.cedar_check import check_policy
from blixard.security.cedar_validator import Verdict
from blixard.services.access.lockout import check_lockout
from blixard.services.base.context import CallContext, Decision
from blixard.services.base.revisions import content_revision, quota_revision
from blixard.state.access import extra_quotas, quotas
from blixard.state.access.vm_limits import dedicated_cpus_used
from blixard.state.cluster import ClusterState

_METHOD_PERMISSIONS = {method.key: method.permission for method in METHODS}


class PolicyService:
    """Manages the Cedar policies that authorize calls."""

    async def list_policies(
        self, ctx: CallContext, request: r.ListPoliciesRequest
    ) -> r.ListPoliciesReply:
        """List the built-in policies, followed by the operator's policies sorted by name."""
        built_in = (
            Policy(name=name, text=text, built_in=True) for name, text in cedar.DEFAULT_SET.items()
        )
        operator_policies = sorted(
            ctx.node_ctx.state.policies.values(), key=lambda record: record.name
        )
        return r.ListPoliciesReply(policies=(*built_in, *map(_policy_view, operator_policies)))

    async def set_policy(self, ctx: CallContext, request: r.SetPolicyRequest) -> r.PolicyReply:
        """Validate and store a policy. Storing the same text again changes nothing."""
        verdict = await _validate_policy(ctx, request.text)
        record = PolicyRecord(name=request.name, text=request.text)
        others = (each for each in ctx.node_ctx.state.policies.values() if each.name != record.name)
        warnings = verdict.warnings + await _check_lockout(ctx, record, *others)

        def decide(state: ClusterState) -> Decision:
            old = state.policies.get(request.name)
            same = old is not None and old.text == request.text
            has_expectation = request.create_only or request.expect_revision
            before = (old.text if old else None) if has_expectation else UNSET
            return Decision(body=None if same else c.PutPolicy(policy=record, before=before))

        outcome = await ctx.commit(decide)
        stored = ctx.node_ctx.state.policies.get(request.name)
        view = None if stored is None else _policy_view(stored)
        return r.PolicyReply(changed=outcome is not None, policy=view, warnings=warnings)

    async def delete_policy(
        self, ctx: CallContext, request: r.DeletePolicyRequest
    ) -> r.PolicyReply:
        """Delete a policy. Without any policies, only the built-in rules apply."""
        await ctx.commit(lambda _: Decision(body=c.DropPolicy(name=request.name)))
        return r.PolicyReply(changed=True)

    async def check_policy(
        self, ctx: CallContext, request: r.CheckPolicyRequest
    ) -> r.CheckPolicyReply:
        """Validate a policy text without storing it."""
        verdict = await _validate_policy(ctx, request.text)
        # The text is judged alone, because the request does not name the policy that it replaces.
        lockouts = await _check_lockout(ctx, PolicyRecord(name="checked", text=request.text))
        return r.CheckPolicyReply(policies=verdict.policies, warnings=verdict.warnings + lockouts)


class QuotaService:
    """Manages the quotas of tenants and reports their usage."""

    async def set_tenant_quota(
        self, ctx: CallContext, request: r.SetTenantQuotaRequest
    ) -> r.TenantQuotaReply:
        """Replace a tenant's limits."""

        def decide(state: ClusterState) -> Decision:
            quota = QuotaRecord(tenant=request.tenant, limits=request.limits)
            backup_limits = request.backup_limits or quotas.backup_limits(state, request.tenant)
            if backup_limits != BackupAmounts():
                quota = replace(quota, backup_limits=backup_limits)
            extra_limits = request.extra_limits or quotas.extra_limits(state, request.tenant)
            if extra_limits != ExtraAmounts():
                quota = replace(quota, extra_limits=extra_limits)
            vm_limits = request.vm_limits or quotas.vm_limits(state, request.tenant)
            if vm_limits and vm_limits != VmLimits():
                quota = replace(quota, vm_limits=vm_limits)
            old = state.quotas.get(request.tenant)
            has_expectation = request.create_only or request.expect_revision
            body = c.PutQuota(quota=quota, before=old if has_expectation else UNSET)
            return Decision(body=None if old == quota else body)

        outcome = await ctx.commit(decide)
        view = _quota_view(ctx.node_ctx.state, request.tenant)
        return r.TenantQuotaReply(changed=outcome is not None, quota=view)

    async def get_tenant_quota(
        self, ctx: CallContext, request: r.GetTenantQuotaRequest
    ) -> r.TenantQuotaReply:
        """Return a tenant's limits and usage. A tenant outside the caller's scope is NOT_FOUND."""
        check_tenant_is_visible(ctx, request.tenant)
        (quota,) = await _quotas_with_backup_usage(ctx, [request.tenant])
        return r.TenantQuotaReply(quota=quota)

    async def list_tenant_quotas(
        self, ctx: CallContext, request: r.ListTenantQuotasRequest
    ) -> r.ListTenantQuotasReply:
        """List the quotas of the caller's tenants.

        A caller that is not limited to certain tenants gets every tenant that has a quota or owns a
        resource.
        """
        state, caller_tenants = ctx.node_ctx.state, ctx.call.principal.tenants
        default_quota = {quotas.DEFAULT_QUOTA_TENANT} & set(state.quotas)
        names = caller_tenants or quotas.known_tenants(state) | default_quota
        return r.ListTenantQuotasReply(quotas=await _quotas_with_backup_usage(ctx, sorted(names)))

    async def remove_tenant_quota(
        self, ctx: CallContext, request: r.RemoveTenantQuotaRequest
    ) -> r.TenantQuotaReply:
        """Remove a tenant's own quota. The default quota, if any, then applies."""
        await ctx.commit(lambda _: Decision(body=c.DropQuota(tenant=request.tenant)))
        return r.TenantQuotaReply(
            changed=True, quota=_quota_view(ctx.node_ctx.state, request.tenant)
        )


def check_tenant_is_visible(ctx: CallContext, tenant: str) -> None:
    """Raise NOT_FOUND if the caller is limited to other tenants."""
    if (own := ctx.call.principal.tenants) and tenant not in own:
        raise BlixardError(Code.NOT_FOUND, f"there is no tenant {tenant}", field="tenant")


async def _validate_policy(ctx: CallContext, text: str) -> Verdict:
    callers = {token.name for token in ctx.node_ctx.state.tokens.values() if not token.revoked}
    return await check_policy(text, _METHOD_PERMISSIONS, callers)


async def _check_lockout(ctx: CallContext, *policies: PolicyRecord) -> tuple[str, ...]:
    state, now_ms = ctx.node_ctx.state, ctx.node_ctx.now_ms()
    return await in_thread(lambda: check_lockout(state, ctx.call.principal, policies, now_ms))


def _policy_view(record: PolicyRecord) -> Policy:
    return Policy(
        name=record.name,
        text=record.text,
        changed_at_ms=record.changed_at_ms,
        revision=content_revision(record.text),
    )


def _quota_view(state: ClusterState, tenant: str) -> TenantQuota:
    limits = quotas.limits(state, tenant, state.level)
    used = quotas.tenant_usage(state, tenant, state.level)
    return TenantQuota(
        tenant=tenant,
        limits=limits,
        used=used,
        own=tenant in state.quotas,
        backup_limits=quotas.backup_limits(state, tenant),
        revision=quota_revision(state, tenant),
        extra_limits=quotas.extra_limits(state, tenant),
        extra_used=extra_quotas.usage(state, tenant),
        vm_limits=quotas.vm_limits(state, tenant) or VmLimits(),
        dedicated_cpus_used=dedicated_cpus_used(state, tenant),
    )


async def _quotas_with_backup_usage(
    ctx: CallContext, tenants: Sequence[str]
) -> tuple[TenantQuota, ...]:
    used = await backup_quota.backup_usage(ctx.node_ctx.backup_ports, tenants)
    state = ctx.node_ctx.state
    views = (replace(_quota_view(state, name), backup_used=used.get(name)) for name in tenants)
    return await compute(lambda: tuple(views))
