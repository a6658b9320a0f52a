"""What the daemon needs from its host: directories, the hypervisor, addresses and systemd."""
