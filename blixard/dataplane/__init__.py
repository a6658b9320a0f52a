"""Bulk data transfer between nodes, outside the daemon's event loop.

`channel` has the authenticated TLS connections. `sidecar` starts and supervises the processes that
use them. `tunnel` is the sidecar that carries migrations and replication. Start with
`tunnel.client`.

For a live migration, the target's daemon has its tunnel process issue a ticket. The source's daemon
passes that ticket and the Unix sockets that libvirt will use to its own tunnel process, which opens
a channel to the target for each stream.
"""
