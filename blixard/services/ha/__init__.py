"""The RPCs of high availability."""
