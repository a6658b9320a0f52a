"""The members and enrolment tokens of a cluster in memory."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.cluster import Certificate, Enrolment, Member, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRole
from blixard.model.transport import (
    CircuitState,
    ServiceGroup,
    TransportKind,
    TransportLink,
    TransportMode,
    TransportUse,
)

ROLES = (MemberRole.VOTER, MemberRole.LEARNER)


class MemoryMembership:
    """Handlers of MemberService. Initially `demo1` is the only member and the leader."""

    def __init__(self) -> None:
        self.leader = "demo1"
        self.members: dict[str, Member] = {}
        self.add("demo1", leads=True)
        self.renewed = 0
        self.enrolments: dict[str, Enrolment] = {}
        self.requested: list[r.CreateEnrolmentRequest] = []

    def add(self, name: str, state: MemberState = MemberState.READY, **more: Any) -> None:
        member = Member(name=name, id=len(self.members) + 1, state=state, votes=True)
        self.members[name] = replace(member, address=f"{name}:7002", version="0.3.0", **more)

    def handlers(self) -> dict[str, Callable[[Any], Awaitable[Value]]]:
        return {
            "ListMembers": self._list,
            "SetMemberRole": self._set_role,
            "RemoveMember": self._remove,
            "TransferLeadership": self._transfer,
            "CreateEnrolment": self._create,
            "ListEnrolments": self._list_enrolments,
            "RevokeEnrolment": self._revoke,
            "GetMemberCertificate": self._certificate,
            "RenewMemberCertificate": self._renew,
            "GetTransportStatus": self._transports,
            "LocateMember": self._locate,
        }

    def _known(self, name: str) -> Member:
        if name not in self.members:
            raise BlixardError(Code.NOT_FOUND, f"there is no member {name}", field="name")
        return self.members[name]

    async def _list(self, _: r.ListMembersRequest) -> r.ListMembersReply:
        members = tuple(self.members.values())
        return r.ListMembersReply(members=members, leader=self.leader, level=3)

    async def _set_role(self, request: r.SetMemberRoleRequest) -> r.MemberReply:
        assert request.role is not None
        member = self.members[request.name] = replace(self._known(request.name), role=request.role)
        return r.MemberReply(member=member)

    async def _remove(self, request: r.RemoveMemberRequest) -> r.MemberReply:
        if not request.data_lost:
            message = f"{self._known(request.name).name} alone has the VMs web1: delete them first"
            raise BlixardError(Code.FAILED_PRECONDITION, message, field="data_lost")
        del self.members[request.name]
        return r.MemberReply()

    async def _transfer(self, request: r.TransferLeadershipRequest) -> r.MemberReply:
        self.leader = self._known(request.name).name
        return r.MemberReply(member=self.members[self.leader])

    async def _create(self, request: r.CreateEnrolmentRequest) -> r.EnrolmentReply:
        self.requested.append(request)
        made = self.enrolments[request.id] = Enrolment(
            id=request.id,
            role=request.role or ROLES[request.uses > 1],
            uses_left=request.uses or 1,
            created_at_ms=1_800_000_000_000,
            expires_at_ms=4_000_000_000_000,
        )
        return r.EnrolmentReply(enrolment=made)

    async def _list_enrolments(self, _: r.ListEnrolmentsRequest) -> r.ListEnrolmentsReply:
        return r.ListEnrolmentsReply(enrolments=tuple(self.enrolments.values()))

    async def _revoke(self, request: r.RevokeEnrolmentRequest) -> r.EnrolmentReply:
        gone = replace(self.enrolments[request.id], revoked=True)
        self.enrolments[request.id] = gone
        return r.EnrolmentReply(enrolment=gone)

    async def _certificate(self, request: Any) -> r.MemberCertificateReply:
        member = self._known(request.name or "demo1")
        if member.state is MemberState.UNREACHABLE:
            raise BlixardError(Code.FAILED_PRECONDITION, f"cannot reach {member.address}")
        voter = member.role is MemberRole.VOTER
        return r.MemberCertificateReply(
            name=member.name,
            id=member.id,
            certificate=Certificate(
                serial=f"{member.id}{self.renewed}",
                sha256=f"{member.id}" * 64,
                names=(member.name, f"blixard://c0ffee/{member.name}/{member.id}"),
                not_before_ms=1_800_000_000_000,
                not_after_ms=1_830_000_000_000,
            ),
            renews_at_ms=1_820_000_000_000 if voter else 0,
            ca=Certificate(sha256="ab" * 32, not_after_ms=2_000_000_000_000),
            has_ca_key=voter,
            peer_id=f"{member.id}" * 64,
        )

    async def _renew(self, request: Any) -> r.MemberCertificateReply:
        self.renewed += 1
        return await self._certificate(request)

    async def _locate(self, request: r.LocateMemberRequest) -> r.LocateMemberReply:
        reachable = self._known(request.name).state is not MemberState.UNREACHABLE
        if reachable:
            self.members[request.name] = replace(
                self.members[request.name], address=request.address
            )
        return r.LocateMemberReply(error="" if reachable else f"cannot reach {request.address}")

    async def _transports(self, request: r.GetTransportStatusRequest) -> r.TransportStatusReply:
        return r.TransportStatusReply(
            name=self._known(request.name or "demo1").name,
            mode=TransportMode.DUAL,
            prefer_iroh_for=(ServiceGroup.MIGRATION, ServiceGroup.VM_IMAGES),
            fallback_to_grpc=True,
            links=(
                TransportLink(node="demo2", round_trip_us=812),
                TransportLink(
                    node="demo2",
                    transport=TransportKind.IROH,
                    state=CircuitState.OPEN,
                    error="cannot reach demo2:7002",
                    retry_in_ms=3900,
                ),
            ),
            uses=(
                TransportUse(group=ServiceGroup.VM_IMAGES, calls=3, fallbacks=3, answer_us=2041),
                TransportUse(
                    transport=TransportKind.IROH, group=ServiceGroup.VM_IMAGES, calls=2, errors=1
                ),
            ),
        )
