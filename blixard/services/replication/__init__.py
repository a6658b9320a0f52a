"""RPCs for failover and old disks. Start with `failover`."""
