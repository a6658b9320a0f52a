"""Bulk data transfer between nodes, outside the daemon's event loop.

`channel` has the authenticated TLS connections (data channels). `sidecar` starts and supervises the
helper processes (sidecars) that use those connections. `tunnel` is the sidecar that carries
migrations and disk replication. Start with `tunnel.client`.

For example, in a live migration the target's blixardd asks its tunnel process for a ticket, a
one-time credential for opening a data channel. The source's blixardd passes that ticket to its own
tunnel process, together with the Unix sockets that libvirt will use. The source's tunnel process
then opens a data channel to the target for each connection to those sockets.
"""
