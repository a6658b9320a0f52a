"""Commands for failover and old disks."""
