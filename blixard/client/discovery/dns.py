"""Discovers endpoints in DNS. SRV records give hosts and ports; a TXT record gives the scheme.

_blixard._tcp.cluster.example.  SRV  0 0 8001 node1.example.
_blixard._tcp.cluster.example.  TXT  "scheme=https"
"""

from __future__ import annotations

from collections.abc import Iterable

import dns.asyncresolver
import dns.exception
import dns.rdatatype
import dns.resolver
from dns.rdtypes.ANY.TXT import TXT
from dns.rdtypes.IN.SRV import SRV

from blixard.client.discovery.found import Found
from blixard.client.grammar import DEFAULT_PORTS, Address, AddressError, read
from blixard.model.errors import BlixardError, Code

SERVICE = "_blixard._tcp"
ANSWER_SECONDS = 10.0
_TTL_SECONDS_MIN = 5.0


async def look_up(address: Address) -> Found:
    """Return the endpoints of a ``dns:`` address, ordered by SRV priority and weight.

    :raises BlixardError: UNAVAILABLE for field ``endpoint`` if the name has no endpoints, or no DNS
        server responds.
    """
    name = f"{SERVICE}.{address.path}"
    resolver = dns.asyncresolver.Resolver(configure=not address.host)
    if address.host:
        resolver.nameservers = [address.host]
        resolver.port = address.port
    try:
        hosts = await resolver.resolve(name, "SRV", lifetime=ANSWER_SECONDS)
        texts = await resolver.resolve(
            name, "TXT", lifetime=ANSWER_SECONDS, raise_on_no_answer=False
        )
    except dns.exception.DNSException as error:
        raise _discovery_error(
            address, f"failed to look up the SRV records of {name}: {error}"
        ) from error
    assert hosts.rrset is not None  # an empty answer raises an exception
    records = [record for record in hosts.rrset.processing_order() if isinstance(record, SRV)]
    scheme = _scheme(record for record in texts.rrset or () if isinstance(record, TXT))
    if scheme not in DEFAULT_PORTS:
        raise _discovery_error(
            address, f"the TXT record of {name} names an unknown scheme, {scheme!r}"
        )
    try:
        endpoints = [_endpoint(scheme, record) for record in records if str(record.target) != "."]
    except AddressError as error:
        raise _discovery_error(address, f"an SRV record of {name} is invalid: {error}") from error
    if not endpoints:
        raise _discovery_error(
            address, f"the SRV records of {name} state that the service is not available"
        )
    return Found(tuple(endpoints), max(hosts.rrset.ttl, _TTL_SECONDS_MIN))


def _scheme(texts: Iterable[TXT]) -> str:
    """Return the value of ``scheme=`` in the TXT records; the default is https."""
    for text in texts:
        for part in text.strings:
            key, _, value = part.decode("ascii", "replace").partition("=")
            if key.lower() == "scheme":
                return value
    return "https"


def _endpoint(scheme: str, record: SRV) -> Address:
    host = record.target.to_text(omit_final_dot=True)
    return read(f"{scheme}://{host}:{record.port}")


def _discovery_error(address: Address, message: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{address}: {message}", field="endpoint")
