"""RPCs for failover and for the disks that a failover leaves behind. Start with `failover`."""
