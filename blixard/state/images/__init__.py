"""Rules for image records and their replicas. Start with `records`."""
