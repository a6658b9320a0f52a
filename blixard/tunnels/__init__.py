"""Keeps the module name that blixardd 0.10.0 uses to start its migration tunnel process."""
