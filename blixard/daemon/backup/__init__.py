"""Builds the node's backup stores and starts their periodic verification."""
