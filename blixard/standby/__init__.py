"""Standby copies of VMs: how a node sends what changed, and how another one keeps it.

Why it is so: docs/decisions/064-standby-copies.md.
"""
