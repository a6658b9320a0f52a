"""The deletion gate, which decides before guest data is deleted or overwritten, and the trash.

Start reading at `rules`, then `gate`. See docs/design/recovery.md#the-deletion-gate.
"""
