"""Stores of VM backups: directories of verified, deduplicated pieces. See docs/backups.md."""
