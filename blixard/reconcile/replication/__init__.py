"""Replication loops: `source_loop` on the VM's node, `target_loop` on a replica node."""
