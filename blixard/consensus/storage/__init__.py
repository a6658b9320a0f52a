"""Stores the consensus log and snapshots durably on disk.

Start with `blixard.consensus.storage.log`, a generic append-only log of checksummed records.
`blixard.consensus.storage.raft` builds a Raft member's storage on top of that log.
"""
