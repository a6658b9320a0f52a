"""Connects the two nodes of a migration.

Every migration uses `tunnels`. Where possible, `native_tls` also connects the two QEMU processes
directly.
"""
