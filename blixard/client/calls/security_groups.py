"""Client methods for security groups."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.security_group import SecurityGroup, SecurityGroupEntries, SecurityGroupSpec


class SecurityGroupCalls(Calls):
    """AsyncClient's methods for security groups."""

    async def set_security_group(
        self,
        spec: SecurityGroupSpec,
        *,
        fields: Iterable[str] = (),
        tenant: str = "",
        create_only: bool = False,
        dry_run: bool = False,
        expect_revision: int = 0,
        add: SecurityGroupEntries | None = None,
        remove: SecurityGroupEntries | None = None,
    ) -> r.SecurityGroupReply:
        """Create or change a security group.

        :param fields: the fields of `spec` to apply. By default, all fields apply, or none with
            `add` or `remove`.
        :param create_only: fail with ALREADY_EXISTS if the group exists.
        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param add: entries to add, without changing the group's other entries.
        :param remove: entries to remove, whatever their descriptions.
        """
        request = r.SetSecurityGroupRequest(
            spec=spec,
            update_mask=tuple(fields),
            tenant=tenant,
            create_only=create_only,
            dry_run=dry_run,
            expect_revision=expect_revision,
            add=add,
            remove=remove,
        )
        return await self._unary(request, r.SecurityGroupReply)

    async def delete_security_group(
        self, name: str, *, tenant: str = "", dry_run: bool = False
    ) -> r.SecurityGroupReply:
        """Delete a security group that has no VMs.

        :param tenant: fail unless the group belongs to this tenant.
        """
        request = r.DeleteSecurityGroupRequest(name=name, dry_run=dry_run, tenant=tenant)
        return await self._unary(request, r.SecurityGroupReply)

    async def security_group(self, name: str) -> SecurityGroup:
        """Return a security group."""
        reply = await self._unary(r.GetSecurityGroupRequest(name=name), r.SecurityGroupReply)
        return present(reply.group, "group")

    async def security_groups(self, *, tenant: str = "") -> tuple[SecurityGroup, ...]:
        """List the security groups."""
        request = r.ListSecurityGroupsRequest(tenant=tenant)
        return (await self._unary(request, r.ListSecurityGroupsReply)).groups
