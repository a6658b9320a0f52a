"""RPCs for images and their replicas. Start with `service`."""
