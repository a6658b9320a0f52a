"""The control loops of high availability."""
