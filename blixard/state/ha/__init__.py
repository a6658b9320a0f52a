"""Rules for high availability: leases, arming, and the conditions of an automatic failover."""
