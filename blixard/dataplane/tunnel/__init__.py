"""Forwards the Unix sockets of a migration from the source host to the target host.

The tunnel process, a helper process of blixardd, forwards the data. That process does not open
local sockets itself. It receives them from blixardd. Disk replication uses tunnels too. A tunnel
consists of TLS connections: one heartbeat channel, and one data channel for each forwarded
connection. When the heartbeat stops, all connections of the tunnel are cut at once.

Start reading at `blixard.dataplane.tunnel.client`, the daemon's side. A tunnel is used in these
steps:

1. On the target, `TunnelManager.admit` creates a tunnel end and returns a TCP port and a one-time
   ticket.
2. On the source, `TunnelManager.open` opens the heartbeat channel with that ticket.
3. For each local connection, the module `source` requests another ticket over the heartbeat channel
   and opens a data channel.
4. The module `target` gets the destination socket from its blixardd, and `forwarding` copies the
   bytes in both directions.
"""
