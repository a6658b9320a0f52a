"""Rules for high availability: leases, arming, and the conditions of an automatic failover.

A VM is armed while its node has promised to fence the guest when the node's lease expires.
"""
