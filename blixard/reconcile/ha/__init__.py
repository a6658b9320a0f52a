"""The control loops of high availability.

The guard is the service that freezes or kills a node's guests when the node's lease expires. An
*armed* VM is a VM that its node will fence if the node's lease expires.
"""
