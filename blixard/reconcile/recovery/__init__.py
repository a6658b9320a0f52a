"""The control loop that compares a node's data with a restored state."""
