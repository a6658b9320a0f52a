"""Serves an image to a guest's QEMU over NBD while the image is still arriving.

This package runs in the mover, the helper process that transfers images. A read takes these steps:

1. `blixard.images.streaming.nbd_server` receives QEMU's request on a Unix socket.
2. `blixard.images.streaming.reader` records the request in the boot trace, which lists the chunks
   that the guest reads. The reader then gets the data from the image's transfer, or from the stored
   file once the transfer is complete.
3. `blixard.images.swarm.on_demand` fetches the missing chunks ahead of all others. The read returns
   when the transfer has verified and written those chunks.

See docs/design/image-transfer.md#streaming.
"""
