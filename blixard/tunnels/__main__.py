"""Runs the tunnel process under its old name, `python -m blixard.tunnels`.

After a package upgrade, the old daemon keeps running until it is restarted, and still uses this
name.
"""

from blixard.dataplane.tunnel.__main__ import main

if __name__ == "__main__":
    main()
