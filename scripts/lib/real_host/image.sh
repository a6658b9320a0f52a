# shellcheck shell=bash
# The cached image of the real host, as two more layers on the lab's (scripts/lib/lab/layers.sh).
# Neither contains Blixard, so a change of the code does not rebuild them.
#
#   disk    the lab's base with Debian's kernel, udev, AppArmor, an NFS server and Ceph's client, as an ext4 image
#   booted  the disk and the memory of that system after its first boot, which compiles the AppArmor
#           profiles and lets libvirt probe QEMU. A run resumes from here instead of booting.

readonly OPT_SIZE=1G # of the second disk, which holds /opt
readonly KERNEL_PACKAGES=(linux-image-amd64 udev kmod apparmor libpam-systemd procps e2fsprogs pciutils
    nfs-kernel-server lvm2 thin-provisioning-tools mdadm ceph-common qemu-block-extra)

key_of_disk() {
    basename "$(layer base "$1")"
    echo "${KERNEL_PACKAGES[@]}"
    declare -f fill_disk configure_system
}

# Saved memory can be resumed only by the same QEMU with the same devices.
key_of_booted() {
    basename "$(layer disk "$1")"
    declare -f fill_booted start_qemu
    qemu-system-x86_64 --version
}

fill_disk() {
    local root=$1/root
    mkdir -p "$1"
    cp -a "$(layer base "$2")" "$root"
    rm -r "$root/srv/mirror"
    if [ "$2" = "$(host_release)" ]; then use_host_sources "$root" "$2"; else use_debian_sources "$root" "$2"; fi
    # A small initrd: an emulated CPU takes long to unpack the default one.
    mkdir -p "$root/etc/initramfs-tools/conf.d"
    echo MODULES=list >"$root/etc/initramfs-tools/conf.d/modules"
    printf '%s\n' virtio_pci virtio_blk ext4 crc32c_generic >"$root/etc/initramfs-tools/modules"
    (in_chroot "$root" / sh -c 'apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get "$@"' sh \
        -qq -y -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-unsafe-io install --no-install-recommends "${KERNEL_PACKAGES[@]}")
    empty_caches "$root"
    ssh-keygen -q -t ed25519 -N '' -C real-host -f "$1/key"
    configure_system "$root" "$1/key.pub"
    cp "$root"/boot/vmlinuz-* "$1/vmlinuz"
    cp "$root"/boot/initrd.img-* "$1/initrd"
    mke2fs -q -t ext4 -L root -d "$root" "$1/root.raw" 30G
    rm -rf --one-file-system "$root"
}

# configure_system ROOT PUBLIC-KEY: sets up only booting and login. libvirt and AppArmor keep
# Debian's settings.
configure_system() {
    local root=$1
    sed -i '/^host_uuid_source/d' "$root/etc/libvirt/libvirtd.conf" # set by the lab's base layer
    echo 'LABEL=root / ext4 defaults 0 1' >"$root/etc/fstab"
    echo real-host >"$root/etc/hostname"
    printf '%s\n' '127.0.0.1 localhost' '127.0.1.1 real-host' >"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    printf '%s\n' '[Match]' 'Driver=virtio_net' '[Network]' 'Address=10.0.2.15/24' 'Gateway=10.0.2.2' \
        'LinkLocalAddressing=no' >"$root/etc/systemd/network/10-uplink.network"
    install -D -m 600 "$2" "$root/root/.ssh/authorized_keys"
    ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
    # A test that needs the server starts it; other boots save the time.
    chroot "$root" systemctl --quiet disable nfs-server.service nfs-blkmap.service
}

fill_booted() {
    local STATE=$1 # the functions of machine.sh work on this directory
    mkdir -p "$STATE"
    trap stop_qemu EXIT
    qemu-img create -q -f qcow2 -F raw -b "$(layer disk "$2")/root.raw" "$STATE/root.qcow2"
    truncate -s "$OPT_SIZE" "$STATE/opt.raw"
    start_qemu
    await_boot
    on_host 'virsh capabilities >/dev/null && virsh domcapabilities >/dev/null && sync'
    disconnect
    # The monitor reads the next command only when the migration has ended.
    printf '%s\n' stop 'migrate_set_parameter max-bandwidth 10G' 'migrate "exec:cat >memory"' quit >"$STATE/monitor.in"
    await_exit
    trap - EXIT
    find "$STATE" -mindepth 1 -not -name root.qcow2 -not -name memory -delete
}
