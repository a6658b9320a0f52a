"""Admits only peers that are current members of this cluster. Refusals are counted and logged."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import msgspec
import structlog

from blixard.model.errors import BlixardError, Code
from blixard.security import identity
from blixard.security.node_identity import NodeIdentity
from blixard.security.principal import Principal
from blixard.transport.calls import Origin

NOT_A_MEMBER = "no_member"
OTHER_CLUSTER = "other_cluster"
OTHER_INCARNATION = "other_incarnation"
NO_IDENTITY = "no_identity"
UNAUTHENTICATED = "unproved"

_LOG_INTERVAL_SECONDS = 60.0

_log = structlog.get_logger(__name__)
_principal_decoder = msgspec.msgpack.Decoder(Principal)


class Admission:
    """Checks peers whose certificate was signed by this cluster's CA.

    :param is_member: returns whether (name, number) is a current member.
    :param on_refusal: called for each refusal, with one of the reasons defined in this module.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        *,
        incarnation: int,
        is_member: Callable[[str, int], bool],
        on_refusal: Callable[[str], None],
    ) -> None:
        self._identity = identity
        self._incarnation = str(incarnation)
        self._is_member = is_member
        self._on_refusal = on_refusal
        self._logged: dict[str, float] = {}

    def check_member(self, peer: NodeIdentity, address: str) -> None:
        """Raise PERMISSION_DENIED (a `BlixardError`) unless the peer is a cluster member."""
        peer_name = f"{peer.name} ({peer.number})"
        if peer.cluster_id != self._identity.cluster_id:
            message = (
                f"{peer_name} belongs to cluster {peer.cluster_id}, not {self._identity.cluster_id}"
            )
            raise self.refuse(OTHER_CLUSTER, address, message)
        if not self._is_member(peer.name, peer.number):
            raise self.refuse(NOT_A_MEMBER, address, f"{peer_name} is not a member of this cluster")

    def check(self, peer: NodeIdentity, incarnation: str, address: str) -> None:
        """Check as `check_member` does, and also require the current cluster incarnation.

        :param incarnation: the cluster incarnation that the peer reports. The incarnation increases
            each time the cluster is recovered from lost quorum.
        """
        self.check_member(peer, address)
        if incarnation != self._incarnation:
            message = (
                f"{peer.name} ({peer.number}) belongs to incarnation {incarnation} of the "
                f"cluster, not {self._incarnation}"
            )
            raise self.refuse(OTHER_INCARNATION, address, message)

    def refuse(self, reason: str, address: str, message: str) -> BlixardError:
        """Count a refusal and return its error. Each message is logged at most once a minute."""
        self._on_refusal(reason)
        now = asyncio.get_running_loop().time()
        if now >= self._logged.get(message, now):
            if len(self._logged) >= 1000:
                self._logged.clear()
            self._logged[message] = now + _LOG_INTERVAL_SECONDS
            _log.warning("refused a peer", reason=reason, address=address, why=message)
        code = Code.UNAUTHENTICATED if reason == NO_IDENTITY else Code.PERMISSION_DENIED
        return BlixardError(code, message)


def origin_of(member: NodeIdentity, principal: bytes | None, address: str = "") -> Origin:
    """Return the origin of a call that another node has sent.

    If the node forwards a principal (the original caller's identity), that principal is trusted. If
    no principal is forwarded, the node itself is the caller.

    :param principal: the forwarded principal in MessagePack.
    :param address: the original caller's address.
    :raises BlixardError: INVALID_ARGUMENT if `principal` cannot be decoded.
    """
    if not principal:
        return Origin(identity.from_member(member.name), forwarded_by=member.name)
    try:
        return Origin(
            _principal_decoder.decode(principal), forwarded_by=member.name, address=address
        )
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BlixardError(
            Code.INVALID_ARGUMENT,
            f"{member.name} forwarded a caller identity that this node cannot decode: {error}",
        ) from error
