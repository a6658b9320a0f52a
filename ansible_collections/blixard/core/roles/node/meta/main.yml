---
galaxy_info:
  standalone: false
  description: Installs blixardd on a host, with libvirt and QEMU
