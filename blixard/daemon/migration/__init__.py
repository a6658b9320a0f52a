"""Connects the two nodes of a migration: `tunnels` always, and `native_tls` where possible."""
