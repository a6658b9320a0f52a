"""Identifies QUIC callers by their node or client certificate, or by a token if they add one."""

from __future__ import annotations

from weakref import WeakSet

from cryptography.hazmat.primitives.serialization import Encoding

from blixard.model.errors import BlixardError
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.principal import Principal
from blixard.services.base.call import Dispatcher
from blixard.transport.admission import Admission, origin_of
from blixard.transport.calls import Origin, authenticate
from blixard.transport.quic.call_server import Identify
from blixard.transport.quic.framing import Head
from blixard.transport.quic.ports import Connection


class QuicAuthenticator:
    """Authenticates connections and their calls. Pass `admit` to a CallServer."""

    def __init__(self, dispatcher: Dispatcher, admission: Admission) -> None:
        self._dispatcher = dispatcher
        self._admission = admission
        self._member_connections: dict[int, WeakSet[Connection]] = {}

    def admit(self, connection: Connection) -> Identify:
        """Check a new connection and return the function that identifies each of its calls.

        A node that was removed from the cluster is refused even if it presents a token.
        """
        host = connection.address.host
        address = f"{host}:{connection.address.port}"
        try:
            member = identity_of(connection.certificate)
        except BlixardError:
            certificate = connection.certificate.public_bytes(Encoding.DER)
            return lambda head: Origin(self._identify_client(certificate, head), address=host)
        self._admission.check_member(member, address)
        self._member_connections.setdefault(member.number, WeakSet()).add(connection)
        return lambda head: self._identify_member(member, head, address)

    def forget(self, member: int) -> None:
        """Close a removed node's connections, which ends its calls."""
        for connection in tuple(self._member_connections.pop(member, ())):
            connection.close(reason="this node is no longer a member of the cluster")

    def _identify_client(self, certificate: bytes, head: Head) -> Principal:
        if head.authorization:
            return authenticate(self._dispatcher, head.authorization)
        return self._dispatcher.authenticate_certificate(certificate)

    def _identify_member(self, member: NodeIdentity, head: Head, address: str) -> Origin:
        if head.authorization:
            self._admission.check_member(member, address)
            return Origin(authenticate(self._dispatcher, head.authorization))
        self._admission.check(member, str(head.incarnation), address)
        return origin_of(member, head.principal, head.address)
