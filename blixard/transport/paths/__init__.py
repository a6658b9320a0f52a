"""The path layer: carries a peer's QUIC datagrams directly or through a relay.

QUIC sees one constant virtual address per peer ID, so its connections survive a change of path.
Start with `blixard.transport.paths.endpoint`. `blixard.transport.paths.selection` decides which
paths to probe and to use, and `blixard.transport.paths.packets` defines the wire format.
"""
