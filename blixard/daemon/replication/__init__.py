"""Connects the replication of VM disks to the helper process that tunnels data between nodes."""
