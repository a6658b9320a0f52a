"""The control loops of high availability.

The guard is the service that freezes or kills a node's guests when the node's lease expires. A VM
is armed while its node has promised to fence the guest when the node's lease expires.
"""
