"""Who may do what, and how much: tokens, policies and quotas."""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.cluster import Role, Token
from blixard.model.governing import Amounts, BackupAmounts, Policy, TenantQuota
from blixard.security import tokens


class AccessCalls(Calls):
    """A group of AsyncClient's calls."""

    async def create_token(
        self,
        name: str,
        role: Role,
        *,
        ttl_seconds: int = 0,
        tenants: Sequence[str] = (),
        delegated: bool = False,
    ) -> str:
        """Create an API token and return its text, which nobody can show again.

        The secret is drawn here; only its hash is sent. `ttl_seconds` 0 means no expiry. `tenants`
        are those that it may act for; none: all. `delegated`: its role counts for their tokens and
        their part of the audit log too.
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
        await self._ask(request, r.TokenReply)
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
        """Create a certificate that stands for a token: key and certificate in PEM.

        The key is drawn here and never sent.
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
        reply = await self._ask(request, r.TokenReply)
        return key_pem(key) + reply.certificate.encode()

    async def tokens(self) -> tuple[Token, ...]:
        """The tokens' records, revoked and expired ones among them."""
        return (await self._ask(r.ListTokensRequest(), r.ListTokensReply)).tokens

    async def revoke_token(self, token_id: str) -> Token:
        """Revoke a token by its id."""
        reply = await self._ask(r.RevokeTokenRequest(id=token_id), r.TokenReply)
        return present(reply.token, "token")

    async def policies(self) -> tuple[Policy, ...]:
        """The policies that calls are judged by: the default set first, then the operator's."""
        return (await self._ask(g.ListPoliciesRequest(), g.ListPoliciesReply)).policies

    async def set_policy(self, name: str, text: str) -> g.PolicyReply:
        """Keep policies (Cedar) under a name. :raises BlixardError: why they would not be taken."""
        return await self._ask(g.SetPolicyRequest(name=name, text=text), g.PolicyReply)

    async def delete_policy(self, name: str) -> None:
        """Forget the policies of a name."""
        await self._ask(g.DeletePolicyRequest(name=name), g.PolicyReply)

    async def check_policy(self, text: str) -> int:
        """How many policies a text has. :raises BlixardError: why it would not be taken."""
        return (await self._ask(g.CheckPolicyRequest(text=text), g.CheckPolicyReply)).policies

    async def quotas(self) -> tuple[TenantQuota, ...]:
        """The limits and the use of every tenant."""
        return (await self._ask(g.ListTenantQuotasRequest(), g.ListTenantQuotasReply)).quotas

    async def quota(self, tenant: str) -> TenantQuota:
        """The limits and the use of one tenant."""
        reply = await self._ask(g.GetTenantQuotaRequest(tenant=tenant), g.TenantQuotaReply)
        return present(reply.quota, "quota")

    async def set_quota(
        self, tenant: str, limits: Amounts, *, backup_limits: BackupAmounts | None = None
    ) -> g.TenantQuotaReply:
        """Replace a tenant's limits; 0 means as much as there is.

        Without `backup_limits` the tenant's backup limits stay as they are.
        """
        request = g.SetTenantQuotaRequest(tenant, limits, backup_limits)
        return await self._ask(request, g.TenantQuotaReply)

    async def remove_quota(self, tenant: str) -> None:
        """Let a tenant have as much as there is."""
        await self._ask(g.RemoveTenantQuotaRequest(tenant=tenant), g.TenantQuotaReply)
