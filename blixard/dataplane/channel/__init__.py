"""Provides data channels: authenticated bulk connections between two nodes.

Data channels carry images, migrations and replication. The channels are served by sidecars (helper
processes of blixardd), separately from the RPC connections between the nodes. All calls block.

Start reading at `ports`, which defines the interface. A data channel is opened in these steps:

1. The accepting node issues a one-time ticket (`tickets`), and returns the ticket to the requesting
   node in an RPC response.
2. The requesting node calls `handshake.dial`, which connects with mutual TLS (`identity`) and sends
   the ticket.
3. `listener.Listener` checks the ticket against the client's certificate.
4. Both sides exchange frames through a `link.SocketLink`.
"""
