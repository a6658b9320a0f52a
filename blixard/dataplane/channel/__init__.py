"""Provides data channels: authenticated bulk connections between two nodes.

Data channels (called lanes in identifiers) carry images and migration traffic. Sidecars serve
them, separately from the connections between the daemons. All calls block.

Start reading at `blixard.dataplane.channel.ports` for the interface. A data channel is opened in
these steps:

1. The accepting node issues a one-time ticket (`blixard.dataplane.channel.tickets`). Its daemon
returns the
   ticket to the requesting node in an RPC response.
2. The requesting node calls `blixard.dataplane.channel.handshake.dial`, which connects with mutual
TLS
   (`blixard.dataplane.channel.identity`) and sends the ticket.
3. `blixard.dataplane.channel.listener.Listener` checks the ticket against the client's certificate.
4. Both sides exchange frames through a `blixard.dataplane.channel.link.SocketLink`.
"""
