#!/usr/bin/env bash
# Builds a small guest from the distribution's cloud kernel, busybox and qemu-ga:
#
#   bash build.sh OUT.qcow2
#
# Packages are unpacked below the current directory, and never installed. A script that sources this file must
# define the function `fail CAUSE REMEDY`.
set -euo pipefail

# Fixed, so that no build date reaches the image. mtools reads SOURCE_DATE_EPOCH too.
export SOURCE_DATE_EPOCH=1700000000 TZ=UTC LC_ALL=C

SOURCES=$(dirname "${BASH_SOURCE[0]}")
readonly SOURCES CACHE=.cache/guest
readonly SECTOR=512 PART_START=2048 # in sectors; partitioning tools start the first partition at 1 MiB
readonly MODULES=(virtio_pci virtio_blk virtio_net virtio_console virtio_balloon virtio-rng isofs evdev button)

WORK=
declare -A VERSIONS=() # package name -> version, for the guest's packages

build_image() {
    local out=$1
    mkdir -p "$CACHE" "$(dirname "$out")"
    WORK=$(mktemp -d "$CACHE/work.XXXXXX")
    trap 'rm -rf "$WORK"' EXIT
    fetch_packages
    make_initramfs
    make_disk
    qemu-img convert -f raw -O qcow2 "$WORK/disk.raw" "$WORK/disk.qcow2"
    mv "$WORK/disk.qcow2" "$out"
}

fetch_packages() {
    local kernel libraries package
    kernel=$(kernel_package)
    read -ra libraries < <(library_dependencies qemu-guest-agent)
    # Ubuntu ships the kernel modules as a separate package, and older releases ship the UEFI boot loader in the
    # systemd package.
    find_versions "$kernel" "${kernel/linux-image-/linux-modules-}" busybox-static mtools syslinux \
        syslinux-common systemd-boot-efi systemd qemu-guest-agent "${libraries[@]}"
    if [ -n "${VERSIONS[systemd-boot-efi]:-}" ]; then unset 'VERSIONS[systemd]'; fi
    download_packages
    for package in "${!VERSIONS[@]}"; do
        case $package in
        linux-*) unpack "$package" "$WORK/kernel" ;;
        qemu-guest-agent | lib*) unpack "$package" "$WORK/agent" ;;
        *) unpack "$package" "$WORK/tools" ;;
        esac
    done
    # syslinux calls mtools' mcopy by name.
    export PATH="$PWD/$WORK/tools/usr/bin:$PATH"
}

# The package that the distribution's small virtual kernel depends on.
kernel_package() {
    local meta name
    for meta in linux-image-cloud-amd64 linux-image-virtual; do
        name=$(apt-cache depends "$meta" 2>/dev/null | sed -n 's/^ *Depends: \(linux-image-[0-9].*\)/\1/p' | sort -V | tail -n 1)
        if [ -n "$name" ]; then
            echo "$name"
            return
        fi
    done
    fail "no kernel package: neither linux-image-cloud-amd64 nor linux-image-virtual is in the package lists" \
        "sudo apt-get update"
}

# Prints the library packages that the given packages depend on, directly or indirectly.
library_dependencies() {
    apt-cache depends --recurse --no-recommends --no-suggests --no-enhances --no-conflicts --no-breaks \
        --no-replaces "$@" | awk -v asked="$*" '
        /^[^ ]/ { package = $1 }
        $1 ~ /^(Pre)?Depends:$/ && $2 ~ /^lib[^:]*$/ { needs[package] = needs[package] " " $2 }
        END {
            for (i = split(asked, found); i > 0; i--) first = first needs[found[i]]
            count = split(first, waiting)
            for (i = 1; i <= count; i++) {
                if (waiting[i] in known) continue
                known[waiting[i]]
                printf "%s ", waiting[i]
                more = split(needs[waiting[i]], found)
                for (j = 1; j <= more; j++) waiting[++count] = found[j]
            }
            print ""
        }'
}

# Fills VERSIONS with apt's candidate version of each package. Unavailable packages are omitted.
find_versions() {
    local package version
    while read -r package version; do
        VERSIONS[$package]=$version
    done < <(apt-cache policy "$@" | sed -n '/^[^ ]/{s/:$//;h};/^  Candidate: [0-9]/{s/.*: //;H;x;s/\n/ /p}')
}

# Downloads the packages in VERSIONS that are not cached, in one call because apt takes a second to start.
download_packages() {
    local package wanted=()
    for package in "${!VERSIONS[@]}"; do
        if [ ! -s "$(cache_path "$package")" ]; then wanted+=("$package=${VERSIONS[$package]}"); fi
    done
    if [ ${#wanted[@]} -eq 0 ]; then return; fi
    mkdir -p "$WORK/download"
    # Without the option apt warns that its own user cannot write here.
    (cd "$WORK/download" && apt-get -qq -o APT::Sandbox::User=root download "${wanted[@]}")
    for package in "${wanted[@]%%=*}"; do
        rm -f "$CACHE/${package}"_[0-9]*.deb
        mv "$WORK/download/${package}"_*.deb "$(cache_path "$package")"
    done
}

# cache_path PACKAGE: prints the path of the package's file in the cache.
cache_path() {
    echo "$CACHE/$1_${VERSIONS[$1]//:/%3a}.deb"
}

# unpack PACKAGE DIRECTORY
unpack() {
    mkdir -p "$2"
    dpkg-deb -x "$(cache_path "$1")" "$2"
}

make_initramfs() {
    local root=$WORK/initramfs busybox=$WORK/tools/bin/busybox name
    [ -x "$busybox" ] || busybox=$WORK/tools/usr/bin/busybox
    mkdir -p "$root"/{bin,dev,etc,modules,proc,root,run,seed,sys,tmp}
    cp "$busybox" "$root/bin/busybox"
    for name in $("$busybox" --list); do
        [ "$name" = busybox ] || ln -s busybox "$root/bin/$name"
    done
    cp "$SOURCES/init" "$root/init"
    cp "$SOURCES/on-lease" "$root/bin/on-lease"
    chmod 755 "$root/init" "$root/bin/on-lease"
    copy_modules "$root/modules"
    copy_agent "$root"
    find "$root" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
    (cd "$root" && find . | sort) >"$WORK/initramfs.list"
    busybox=$(realpath "$busybox")
    (cd "$root" && "$busybox" cpio -o -H newc -R 0:0 --ignore-devno --renumber-inodes) \
        <"$WORK/initramfs.list" 2>/dev/null | gzip -9n >"$WORK/initrd.gz"
}

# Copies qemu-ga and its shared libraries, as resolved by the dynamic loader, into $1.
copy_agent() {
    local root=$1 from=$WORK/agent loader file
    loader=$(find "$from" -path '*/lib64/ld-linux-*.so.*' -print -quit)
    mkdir -p "$root"/{lib,lib64,usr/sbin}
    cp "$from/usr/sbin/qemu-ga" "$root/usr/sbin/qemu-ga"
    cp -L "$loader" "$root/lib64/"
    "$loader" --inhibit-cache --library-path "$(agent_library_path "$from")" --list "$root/usr/sbin/qemu-ga" >"$WORK/agent.libraries"
    if grep 'not found' "$WORK/agent.libraries" >&2; then
        fail "the guest agent's packages lack a library" "sudo apt-get update"
    fi
    while read -r file; do
        [[ $file == */ld-linux-* ]] || cp -L "$file" "$root/lib/"
    done < <(sed -n 's/^.* => \(.*\) (0x.*$/\1/p' "$WORK/agent.libraries")
}

agent_library_path() {
    local directories
    directories=$(find "$1" -name '*.so.*' -printf '%h\n' | sort -u | tr '\n' ':')
    echo "${directories%:}"
}

# Copies MODULES and their dependencies into $1, and writes their load order.
copy_modules() {
    local target=$1 tree module
    # The modules are below lib, or below usr/lib since Debian 13.
    tree=$(dirname "$(find "$WORK/kernel" -name modules.builtin -print -quit)")
    : >"$target/modules.order"
    for module in "${MODULES[@]}"; do
        copy_module "$tree" "$target" "$module"
    done
}

copy_module() {
    local tree=$1 target=$2 name=$3 file needed
    if [ -e "$target/$name.ko" ]; then return; fi
    # The kernel treats - and _ in a module name as equal. The file name may use either.
    file=$(find "$tree" -name "${name//[-_]/[-_]}.ko*" -print -quit)
    if [ -z "$file" ]; then
        if grep -q "/${name//[-_]/[-_]}\.ko" "$tree/modules.builtin"; then return; fi
        fail "the kernel package has no module $name" "sudo apt-get update"
    fi
    case $file in
    *.ko.xz) "$WORK/initramfs/bin/busybox" unxz -c "$file" ;; # a minimal system has no xz
    *.ko.zst) zstd -qdc "$file" ;;
    *) cat "$file" ;;
    esac >"$target/$name.ko"
    # A module lists its dependencies in its .modinfo section, as NUL-terminated key=value strings.
    for needed in $(tr '\0' '\n' <"$target/$name.ko" | sed -n 's/^depends=//p' | tr ',' ' '); do
        copy_module "$tree" "$target" "$needed"
    done
    echo "$name.ko" >>"$target/modules.order"
}

make_disk() {
    local disk=$WORK/disk.raw kernel size
    # no_timer_check: without KVM on a busy host, the kernel's timer check fails and the kernel panics.
    # cryptomgr.notests: the cipher self-tests take a tenth of the boot time there.
    local arguments='console=ttyS0 quiet panic=5 no_timer_check cryptomgr.notests'
    local partition="$disk@@$((PART_START * SECTOR))"
    kernel=$(echo "$WORK"/kernel/boot/vmlinuz-*)
    # Twice the headroom that FAT and syslinux need; qcow2 stores none of the empty space.
    size=$((($(stat -c %s "$kernel") + $(stat -c %s "$WORK/initrd.gz")) / SECTOR + 16384))
    truncate -s $(((PART_START + size) * SECTOR)) "$disk"
    write_partition_table "$disk" "$size"
    mformat -i "$partition" -T "$size" -h 255 -s 63 -H "$PART_START" -N b11a4d01 -v DEMO ::
    printf '%s\n' 'DEFAULT linux' 'PROMPT 0' 'NOESCAPE 1' 'LABEL linux' '  LINUX /vmlinuz' '  INITRD /initrd.gz' \
        "  APPEND $arguments" >"$WORK/syslinux.cfg"
    mcopy -i "$partition" "$kernel" ::/vmlinuz
    mcopy -i "$partition" "$WORK/initrd.gz" "$WORK/syslinux.cfg" ::/
    # UEFI boots EFI/BOOT/BOOTX64.EFI from any FAT partition. The loader reads its entries from the same
    # partition.
    printf '%s\n' 'title linux' 'linux /vmlinuz' 'initrd /initrd.gz' "options $arguments" >"$WORK/linux.conf"
    mmd -i "$partition" ::/EFI ::/EFI/BOOT ::/loader ::/loader/entries
    mcopy -i "$partition" "$WORK/tools/usr/lib/systemd/boot/efi/systemd-bootx64.efi" ::/EFI/BOOT/BOOTX64.EFI
    mcopy -i "$partition" "$WORK/linux.conf" ::/loader/entries/
    syslinux --offset $((PART_START * SECTOR)) --install "$disk"
}

# One active FAT16 (LBA) partition. The fields are those of a classic MBR: status, first CHS,
# type, last CHS, first sector, number of sectors; the CHS fields say "see the LBA fields".
write_partition_table() {
    local disk=$1 size=$2
    dd if="$WORK/tools/usr/lib/syslinux/mbr/mbr.bin" of="$disk" bs=440 count=1 conv=notrunc status=none
    {
        printf '\x80\xfe\xff\xff\x0e\xfe\xff\xff'
        little_endian_32 "$PART_START"
        little_endian_32 "$size"
    } | dd of="$disk" bs=1 seek=446 conv=notrunc status=none
    printf '\x55\xaa' | dd of="$disk" bs=1 seek=510 conv=notrunc status=none
}

little_endian_32() {
    local value=$1 i
    for i in 0 8 16 24; do
        # shellcheck disable=SC2059 # the format is the byte itself
        printf "$(printf '\\x%02x' $(((value >> i) & 255)))"
    done
}

if [ "${BASH_SOURCE[0]}" = "$0" ]; then
    fail() {
        echo "$1; try: $2" >&2
        exit 1
    }
    build_image "$1"
fi
