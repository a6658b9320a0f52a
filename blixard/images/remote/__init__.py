"""Downloads import sources from untrusted HTTP, HTTPS and SFTP servers.

Start reading at `blixard.images.remote.fetch`. Every connection goes only to addresses that
`blixard.images.remote.addresses` permits.
"""
