"""Defines, observes, starts and changes domains. Start with `lifecycle`."""
