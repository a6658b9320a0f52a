"""Connects replication to the tunnel process."""
