"""Rules for cluster networks, and for the VMs and nodes that may use them."""
