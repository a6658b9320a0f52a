"""Rules for high availability: leases, arming, and the conditions of an automatic failover.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""
