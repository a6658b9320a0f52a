"""The relay server.

`blixard.transport.relay.server.listener` accepts and authenticates clients. Each client then gets
a `blixard.transport.relay.server.session`, and `blixard.transport.relay.server.router` forwards
frames between the sessions. `blixard.transport.relay.server.program` implements the command
`blixard relay`.
"""
