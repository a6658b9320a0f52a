"""Indexes that are derived from the tables of the replicated state."""
