"""The deletion gate, which decides before guest data is deleted or overwritten, and the trash.

Start reading at `rules`, then `gate`. See docs/development/decisions/166-deletion-gate.md.
"""
