"""Commands for images and their replicas. Start with `commands`."""
