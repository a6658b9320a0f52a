"""The audit log: hash-chained records in files, and their verification.

Start with `blixard.security.audit.trail`, which buffers and flushes a node's records.
`blixard.security.audit.chain` defines the line format, and `blixard.security.audit.files` stores
the lines.
"""
