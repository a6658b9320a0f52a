"""The entry point under which a daemon of version 0.10.0 starts its tunnel process."""
