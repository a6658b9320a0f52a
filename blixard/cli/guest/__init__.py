"""Commands that reach into a guest: console, exec and cp, and the proxy for VNC viewers."""
