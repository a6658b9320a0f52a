"""libvirt networks, DHCP reservations and the NICs of running guests."""
