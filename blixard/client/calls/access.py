"""Client methods for API tokens, authorization policies and quotas."""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.cluster import Role, Token
from blixard.model.governing import (
    Amounts,
    BackupAmounts,
    ExtraAmounts,
    Policy,
    TenantQuota,
    VmLimits,
)
from blixard.model.requests import policies as g
from blixard.security import tokens


class AccessCalls(Calls):
    """AsyncClient's methods for tokens, policies and quotas."""

    async def whoami(self) -> r.WhoAmIReply:
        """Return the caller's identity, permissions and allowed methods."""
        return await self._unary(r.WhoAmIRequest(), r.WhoAmIReply)

    async def allowed_actions(self, name: str) -> r.ListAllowedActionsReply:
        """List the methods that the caller may call on a VM, and why the others are denied."""
        return await self._unary(r.ListAllowedActionsRequest(name=name), r.ListAllowedActionsReply)

    async def create_token(
        self,
        name: str,
        role: Role,
        *,
        ttl_seconds: int = 0,
        tenants: Sequence[str] = (),
        delegated: bool = False,
    ) -> str:
        """Create an API token and return its text, which cannot be retrieved later.

        The secret is generated locally, and only its hash is sent. `ttl_seconds` 0 means no expiry.
        `tenants` are the tenants that the token may act for; empty means all. With `delegated`, the
        token may also manage those tenants' tokens and read their audit records, as far as its role
        allows.
        """
        text, stored = tokens.mint(secrets.token_bytes)
        request = r.CreateTokenRequest(
            id=stored.id,
            name=name,
            role=role,
            ttl_seconds=ttl_seconds,
            secret_sha256=stored.secret_sha256,
            tenants=tuple(tenants),
            delegated=delegated,
        )
        await self._unary(request, r.TokenReply)
        return text

    async def create_certificate(
        self,
        name: str,
        role: Role,
        *,
        ttl_seconds: int = 0,
        tenants: Sequence[str] = (),
        delegated: bool = False,
    ) -> bytes:
        """Create a client certificate to use instead of a token.

        Return the private key and the certificate as PEM. The key is generated locally and never
        sent.
        """
        from blixard.security.caller_certificate import key_sha256  # noqa: PLC0415 - slow
        from blixard.security.certificate_request import new_request  # noqa: PLC0415
        from blixard.security.certificates import key_pem, new_key  # noqa: PLC0415

        key = new_key()
        stored = tokens.mint(secrets.token_bytes)[1]
        request = r.CreateTokenRequest(
            id=stored.id,
            name=name,
            role=role,
            ttl_seconds=ttl_seconds,
            secret_sha256=key_sha256(key.public_key()),
            tenants=tuple(tenants),
            delegated=delegated,
            certificate_request=new_request(key, name=stored.id, names=()).decode(),
        )
        reply = await self._unary(request, r.TokenReply)
        return key_pem(key) + reply.certificate.encode()

    async def tokens(self) -> tuple[Token, ...]:
        """List the API tokens, including revoked and expired tokens."""
        return (await self._unary(r.ListTokensRequest(), r.ListTokensReply)).tokens

    async def revoke_token(self, token_id: str) -> Token:
        """Revoke an API token by its ID."""
        reply = await self._unary(r.RevokeTokenRequest(id=token_id), r.TokenReply)
        return present(reply.token, "token")

    async def policies(self) -> tuple[Policy, ...]:
        """List the authorization policies: the built-in policies first, then custom policies."""
        return (await self._unary(g.ListPoliciesRequest(), g.ListPoliciesReply)).policies

    async def set_policy(
        self, name: str, text: str, *, expect_revision: int = 0, create_only: bool = False
    ) -> g.PolicyReply:
        """Store Cedar policies under a name.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param create_only: fail with ALREADY_EXISTS if the policy exists.
        :raises BlixardError: with the reason, if the policies are rejected.
        """
        return await self._unary(
            g.SetPolicyRequest(name, text, expect_revision, create_only=create_only), g.PolicyReply
        )

    async def delete_policy(self, name: str) -> None:
        """Delete the policies stored under a name."""
        await self._unary(g.DeletePolicyRequest(name=name), g.PolicyReply)

    async def check_policy(self, text: str) -> int:
        """Validate Cedar policies without storing them, and return how many the text contains.

        :raises BlixardError: with the reason, if the policies would be rejected.
        """
        return (await self._unary(g.CheckPolicyRequest(text=text), g.CheckPolicyReply)).policies

    async def tenant(self, tenant: str, *, plan_removal: bool = False) -> g.GetTenantReply:
        """List everything that a tenant owns, or that names the tenant.

        :param plan_removal: add the commands that remove each resource. Nothing is changed.
        """
        return await self._unary(g.GetTenantRequest(tenant, plan_removal), g.GetTenantReply)

    async def quotas(self) -> tuple[TenantQuota, ...]:
        """List the limits and usage of all tenants."""
        return (await self._unary(g.ListTenantQuotasRequest(), g.ListTenantQuotasReply)).quotas

    async def quota(self, tenant: str) -> TenantQuota:
        """Return the limits and usage of a tenant."""
        reply = await self._unary(g.GetTenantQuotaRequest(tenant=tenant), g.TenantQuotaReply)
        return present(reply.quota, "quota")

    async def set_quota(
        self,
        tenant: str,
        limits: Amounts,
        *,
        backup_limits: BackupAmounts | None = None,
        extra_limits: ExtraAmounts | None = None,
        vm_limits: VmLimits | None = None,
        expect_revision: int = 0,
        create_only: bool = False,
    ) -> g.TenantQuotaReply:
        """Replace a tenant's limits, where 0 means unlimited.

        Without `backup_limits`, `extra_limits` or `vm_limits`, those limits are unchanged.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param create_only: fail with ALREADY_EXISTS if the tenant's own quota exists.
        """
        request = g.SetTenantQuotaRequest(
            tenant, limits, backup_limits, expect_revision, extra_limits, vm_limits, create_only
        )
        return await self._unary(request, g.TenantQuotaReply)

    async def remove_quota(self, tenant: str) -> None:
        """Remove a tenant's own quota, so that the default quota applies if there is one."""
        await self._unary(g.RemoveTenantQuotaRequest(tenant=tenant), g.TenantQuotaReply)
