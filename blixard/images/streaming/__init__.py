"""Serves an image to a guest's QEMU over NBD while the image is still arriving.

This package runs in the mover, the helper process that transfers images. A read takes these steps:

1. `blixard.images.streaming.nbd_server` receives QEMU's request on a Unix socket.
2. `blixard.images.streaming.reader` adds the request to the boot trace (the list of the chunks that
   the guest reads, in order), and passes the request to the image's transfer, or to the stored file
   once the transfer is complete.
3. `blixard.images.swarm.on_demand` fetches the missing chunks ahead of all others. The read returns
   when the transfer has verified and written those chunks.

See docs/development/decisions/097-image-streaming.md.
"""
