"""Decides which backups are due, which are kept, and how a backup is restored."""
