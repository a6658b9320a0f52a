"""Limits what bulk jobs take from a node: disk bandwidth, page cache and free space.

Bulk jobs are backups, restores, clones, disk moves and replication. Start with `budget`.
"""
