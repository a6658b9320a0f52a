"""`python -m blixard.tunnels`, for an old daemon that still runs after an upgrade in place."""

from blixard.dataplane.tunnel.__main__ import main

if __name__ == "__main__":
    main()
