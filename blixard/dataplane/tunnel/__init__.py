"""Forwards the Unix sockets of a migration from the source host to the target host.

A sidecar, the tunnel process, forwards the data. The daemon passes all local sockets to that
process, which opens none itself. Replication uses tunnels too. Each tunnel has one heartbeat
channel (the "pulse"). When the heartbeat stops, all connections of the tunnel are cut at once.

Start reading at `blixard.dataplane.tunnel.client`, the daemon's side. A tunnel is used in these
steps:

1. On the target, `Carrier.admit` creates a tunnel end and returns a port and a ticket.
2. On the source, `Carrier.open` opens the heartbeat channel with that ticket.
3. For each local connection, `blixard.dataplane.tunnel.source` requests another ticket over the
heartbeat
   channel and opens a data channel.
4. `blixard.dataplane.tunnel.target` gets the destination socket from its daemon, and
   `blixard.dataplane.tunnel.forwarding` copies the bytes in both directions.
"""
