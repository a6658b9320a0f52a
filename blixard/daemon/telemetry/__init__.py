"""Feeds the metrics and the audit log from the replicated state."""
