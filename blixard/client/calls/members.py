"""Client methods for cluster membership, enrolment tokens, node certificates and transports."""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.cluster import Enrolment, Member
from blixard.model.replicated.members import MemberRole
from blixard.security import enrolment


class MemberCalls(Calls):
    """AsyncClient's methods for cluster membership."""

    async def members(self) -> r.ListMembersReply:
        """List the cluster's members, with the leader and each member's Raft log lag."""
        return await self._unary(r.ListMembersRequest(), r.ListMembersReply)

    async def set_member_role(
        self, name: str, role: MemberRole, *, dry_run: bool = False
    ) -> Member:
        """Promote a member to voter, or demote it.

        A promoted member gets its vote once it has caught up with the log. With `dry_run`, only
        the checks run, and the warnings name the VMs that would lose high availability.
        """
        request = r.SetMemberRoleRequest(name=name, role=role, dry_run=dry_run)
        return present((await self._unary(request, r.MemberReply)).member, "member")

    async def remove_member(
        self, name: str, *, data_lost: bool = False, dry_run: bool = False
    ) -> r.MemberReply:
        """Remove a member from the cluster permanently.

        `data_lost` accepts the loss of the VMs, volumes and images that only this member has. The
        reply names those VMs and volumes. With `dry_run`, nothing changes.
        """
        request = r.RemoveMemberRequest(name=name, data_lost=data_lost, dry_run=dry_run)
        return await self._unary(request, r.MemberReply)

    async def transfer_leadership(self, name: str) -> Member:
        """Transfer Raft leadership to another voter, and wait until that voter is the leader."""
        request = r.TransferLeadershipRequest(name=name)
        return present((await self._unary(request, r.MemberReply)).member, "member")

    async def resync_state(self, name: str, source: str) -> r.ResyncStateReply:
        """Replace the cluster state on the node `name` with the state on the node `source`."""
        return await self._unary(r.ResyncStateRequest(name=name, source=source), r.ResyncStateReply)

    async def enter_cluster(
        self, addresses: Sequence[str], enrolment_token: str
    ) -> r.EnterClusterReply:
        """Make the connected node leave its own empty cluster and join another cluster.

        `addresses` are ``HOST:PORT`` of that cluster's members. The node restarts afterwards.
        """
        request = r.EnterClusterRequest(addresses=tuple(addresses), enrolment_token=enrolment_token)
        return await self._unary(request, r.EnterClusterReply)

    async def leave_cluster(self, *, removed: bool = False, data_lost: bool = False) -> None:
        """Make the connected node start a new cluster.

        The node must already have been removed from its old cluster. `removed` confirms the removal
        if the node has not learned of it. `data_lost` accepts the loss of the node's VMs, volumes,
        images and replicas.
        """
        request = r.LeaveClusterRequest(removed=removed, data_lost=data_lost)
        await self._unary(request, r.LeaveClusterReply)

    async def create_enrolment(
        self,
        *,
        role: MemberRole | None = None,
        uses: int = 0,
        ttl_seconds: int = 0,
        replaces: str = "",
    ) -> tuple[str, Enrolment]:
        """Create an enrolment token, and return its text and its record.

        The text cannot be retrieved later, because the cluster receives only a hash of the secret.
        See `CreateEnrolmentRequest` for the defaults, and for `replaces`.
        """
        cluster = await self._unary(r.GetClusterStatusRequest(), r.GetClusterStatusReply)
        text, stored = enrolment.mint(secrets.token_bytes, cluster.ca_sha256)
        request = r.CreateEnrolmentRequest(
            id=stored.id,
            secret_sha256=stored.secret_sha256,
            role=role,
            uses=uses,
            ttl_seconds=ttl_seconds,
            replaces=replaces,
        )
        reply = await self._unary(request, r.EnrolmentReply)
        if (member := reply.relay_member) is not None:
            text = enrolment.with_relays(text, member.peer_id, member.relays)
        return text, present(reply.enrolment, "enrolment")

    async def enrolments(self) -> tuple[Enrolment, ...]:
        """List the enrolment tokens, including used and revoked tokens."""
        return (await self._unary(r.ListEnrolmentsRequest(), r.ListEnrolmentsReply)).enrolments

    async def revoke_enrolment(self, token_id: str) -> Enrolment:
        """Revoke an enrolment token, so that no more hosts can join with it."""
        reply = await self._unary(r.RevokeEnrolmentRequest(id=token_id), r.EnrolmentReply)
        return present(reply.enrolment, "enrolment")

    async def member_certificate(
        self, name: str = "", *, timeout_seconds: float | None = None
    ) -> r.MemberCertificateReply:
        """Return a member's certificate and the CA certificate.

        An empty `name` selects the connected node.
        """
        request = r.GetMemberCertificateRequest(name=name)
        return await self._unary(request, r.MemberCertificateReply, timeout_seconds=timeout_seconds)

    async def renew_certificate(self, name: str = "") -> r.MemberCertificateReply:
        """Renew the certificate of a member, by default the connected node.

        Open connections are not interrupted.
        """
        request = r.RenewMemberCertificateRequest(name=name)
        return await self._unary(request, r.MemberCertificateReply)

    async def locate_member(self, name: str, address: str) -> r.LocateMemberReply:
        """Give the connected node the new address (``HOST:PORT``) of another member.

        Use this when the members cannot find each other because all their addresses have changed.
        """
        request = r.LocateMemberRequest(name=name, address=address)
        return await self._unary(request, r.LocateMemberReply)

    async def transport_status(self, name: str = "") -> r.TransportStatusReply:
        """Return a member's transport settings and link health.

        An empty `name` selects the connected node.
        """
        request = r.GetTransportStatusRequest(name=name)
        return await self._unary(request, r.TransportStatusReply)
