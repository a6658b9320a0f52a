"""Connects the two nodes of a migration.

Every migration uses `tunnels`, Blixard's own TLS connections between the nodes. Where possible,
`native_tls` also connects the two QEMU processes directly.
"""
