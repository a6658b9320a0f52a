"""Drives the two ends of a migration. Start with `loop`, then `source` and `target`."""
