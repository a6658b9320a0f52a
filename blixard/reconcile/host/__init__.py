"""Control loops for the host: autostart, free disk space and the networks."""
