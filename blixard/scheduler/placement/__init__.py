"""Chooses a node for a VM: `filters` excludes nodes, and `scores` ranks the rest."""
