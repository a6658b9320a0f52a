"""The decisions after a state restore. Start with `catch_up`."""
