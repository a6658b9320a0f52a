"""Commands for failover, and for the old disks that a failover leaves on the former node."""
