"""Builds the control loops for this node's VMs. Start with `loops`."""
