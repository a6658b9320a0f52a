"""The commands for high availability."""
