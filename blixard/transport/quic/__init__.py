"""The QUIC transport: API calls and peer streams over QUIC streams, with mutual TLS.

Start with `blixard.transport.quic.framing` (the wire format) and `blixard.transport.quic.ports`
(the engine interface). `blixard.transport.quic.call_client` and
`blixard.transport.quic.call_server` are the two ends of a call. `blixard.transport.quic.engine`
implements QUIC itself.
"""
