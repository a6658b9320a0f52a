"""Internal snapshots of domains. Start with `calls`."""
