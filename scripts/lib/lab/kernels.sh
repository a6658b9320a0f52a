# shellcheck shell=bash
# Hosts with their own kernels (`up --own-kernels`), as user-mode Linux. Containers share one kernel, and with it
# the page cache, the file locks and the pending writes, so they cannot show how a network file system fails.
#
# The root file system is the same directory as a container's, mounted as hostfs. hostfs lacks direct I/O and
# extended attributes, and creates all files as root, so /var is an ext4 image.

readonly OWN_KERNEL_RELEASE=trixie
readonly OWN_KERNEL_PACKAGES=(user-mode-linux kmod nfs-kernel-server)
readonly OWN_KERNEL_BOOT_SECONDS=900

has_own_kernels() {
    [ -f "$STATE/own-kernels" ]
}

# choose_kernels EXISTING-HOSTS: records --own-kernels, and refuses the options that need containers.
choose_kernels() {
    if [ "$OWN_KERNELS" = no ] && ! has_own_kernels; then return; fi
    if [ "$1" -gt 0 ] && ! has_own_kernels; then fail "the hosts of this lab are containers" "$SELF down"; fi
    RELEASES=${RELEASES:-$OWN_KERNEL_RELEASE}
    if [ "$BARE" = yes ] || [ -n "$RATE" ] || [ ${#REQUESTED_NAT[@]} -gt 0 ] || [ "$RELEASES" != $OWN_KERNEL_RELEASE ]; then
        usage "hosts with their own kernels run $OWN_KERNEL_RELEASE, and do not support --bare, --nat or --rate"
    fi
    touch "$STATE/own-kernels"
}

# The layer `kernel` is a copy of base with the kernel, its modules and the NFS programs.
key_of_kernel() {
    basename "$(layer base "$1")"
    echo "${OWN_KERNEL_PACKAGES[@]}"
    declare -f fill_kernel
}

fill_kernel() {
    # shellcheck disable=SC2034 # read by the layer debs
    local root=$1 EXTRA_PACKAGES=("${OWN_KERNEL_PACKAGES[@]}")
    make_layer debs "$2"
    cp -a "$(layer base "$2")" "$root"
    # shellcheck disable=SC2016 # expanded by the shell inside
    (BINDS="/mnt $(layer debs "$2")" in_chroot "$root" / env DEBIAN_FRONTEND=noninteractive sh -ec '
        apt-get -qq -y -o Dpkg::Use-Pty=0 --no-install-recommends install /mnt/*.deb
        mkdir -p /usr/lib/modules
        ln -s /usr/lib/uml/modules/* /usr/lib/modules/
        depmod "$(ls /usr/lib/uml/modules)"
        systemctl --quiet disable nfs-server.service')
}

# add_kernel_files DISK RELEASE: adds what a new host needs to boot its own kernel.
add_kernel_files() {
    local disk=$1
    install scripts/lib/lab/kernel_init "$disk/init"
    if grep -qw amx_tile /proc/cpuinfo; then gcc -O2 -Wall -shared -fPIC -o "$disk/full_xstate.so" scripts/lib/lab/full_xstate.c; fi
    mkdir -p "$disk/mnt/shared"
    mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$(layer kernel "$2")/var" "$disk/var.ext4" 8G
    sed -i 's,^accelerator = .*,accelerator = "tcg",' "$disk/etc/blixard/blixard.toml"
    rm -f "$disk/etc/tmpfiles.d/kvm.conf"
    shorten_boot "$disk"
}

# shorten_boot DISK: starting a process is expensive on user-mode Linux, so disable what the hosts do not need.
shorten_boot() {
    local name
    mkdir -p "$1"/{etc/systemd/system-generators,etc/ssh/sshd_config.d,usr/bin}
    # Keep systemd-tmpfiles-setup-dev-early: only that unit waits for the list of static nodes, such as /dev/net/tun.
    for name in systemd-networkd{.service,.socket,-wait-online.service} systemd-udevd{.service,-{control,kernel}.socket} \
        systemd-{udev-{trigger,load-credentials},logind,binfmt,sysusers,modules-load,network-generator,remount-fs}.service \
        systemd-{random-seed,journal-catalog-update,update-done}.service \
        {modprobe@,nfs-blkmap,ldconfig}.service {getty,timers}.target proc-sys-fs-binfmt_misc.automount; do
        ln -s /dev/null "$1/etc/systemd/system/$name"
    done
    for name in debug getty gpt-auto hibernate-resume import rc-local run ssh system-update sysv tpm2; do
        ln -s /dev/null "$1/etc/systemd/system-generators/systemd-$name-generator"
    done
    echo 'UsePAM no' >"$1/etc/ssh/sshd_config.d/lab.conf"
    install -m 644 /dev/null "$1/usr/bin/qemu-system-i386" # libvirt probes every emulator
}

# boot_kernel HOST: returns immediately, like boot_host.
boot_kernel() {
    local directory=$STATE/hosts/$1
    boot_container "$(container_name_of "$1")" "$directory/console.log" setsid nsenter --net="$STATE/net" \
        unshare --mount --propagation slave scripts/lib/lab/lay "$directory" \
        scripts/lib/lab/run_kernel "$directory" "$(port_of "$1")" "$(address_of "$1")" "$STATE/shared"
}

# await_kernel HOST: waits until the host accepts a login.
await_kernel() {
    local deadline=$((SECONDS + OWN_KERNEL_BOOT_SECONDS)) console=$STATE/hosts/$1/console.log
    until in_host "$1" true 2>/dev/null; do
        if [ $SECONDS -gt $deadline ] || ! group_has_processes "$(container_name_of "$1")"; then
            tail -n 15 "$console"
            fail "$1 did not boot" "less $console"
        fi
        sleep 1
    done
}
