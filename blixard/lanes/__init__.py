"""Provides data channels: authenticated bulk connections between two nodes.

Data channels (called lanes in identifiers) carry images and migration traffic. Sidecars serve
them, separately from the connections between the daemons. All calls block.

Start reading at `blixard.lanes.ports` for the interface. A data channel is opened in these steps:

1. The accepting node issues a one-time ticket (`blixard.lanes.tickets`). Its daemon returns the
   ticket to the requesting node in an RPC response.
2. The requesting node calls `blixard.lanes.opening.dial`, which connects with mutual TLS
   (`blixard.lanes.identity`) and sends the ticket.
3. `blixard.lanes.listener.Listener` checks the ticket against the client's certificate.
4. Both sides exchange frames through a `blixard.lanes.link.SocketLink`.
"""
