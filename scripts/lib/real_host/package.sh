# shellcheck shell=bash
# A real host with the Debian package.

# add_package FILE
add_package() {
    # Saved memory fits only the disk that it was saved with.
    if [ -z "$NUMBER" ]; then fail "only a host that boots can have the package" "set REAL_HOST_NUMBER"; fi
    cp "$1" "$STATE/blixard.deb"
}

has_package() {
    [ -f "$STATE/blixard.deb" ]
}

# The package compiles its modules, which would take a quarter of an hour on the emulated CPU. So apt runs in a chroot
# of the host's disk, before the boot.
make_root_with_package() {
    qemu-img convert -O raw "$(layer booted "$RELEASE")/root.qcow2" "$STATE/root.raw"
    mkdir "$STATE/root"
    # shellcheck disable=SC2016 # expanded by the inner shell
    BINDS="/mnt $STATE" unshare --mount bash -ec '. scripts/lib/debian_root.sh
        mount -o loop "$0.raw" "$0"
        (in_chroot "$0" / env BLIXARD_AUTOSTART=no DEBIAN_FRONTEND=noninteractive \
            apt-get -qq -y -o Dpkg::Use-Pty=0 install --no-install-recommends /mnt/blixard.deb)
        umount "$0"' "$STATE/root"
    qemu-img create -q -f qcow2 -F raw -b root.raw "$STATE/root.qcow2"
}

# Prints the commands that complete the installation on the running host.
package_commands() {
    echo 'install -m644 packaging/blixard.toml /etc/blixard/blixard.toml'
    documented_commands 'Host UUID|Native TLS'
    echo 'systemctl enable --now blixard-guard blixardd'
}
