"""Chooses replica nodes, and plans a failover."""
