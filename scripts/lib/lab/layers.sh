# shellcheck shell=bash
# The file system layers of the lab's hosts. Each layer is a directory that is built once per Debian release and
# named by a hash of its inputs.
#
#   bare    Debian with systemd, sshd and Python, and a package mirror in /srv/mirror with the rest
#   base    a copy of bare, with libvirt and the other packages from that mirror
#   wheels  Blixard's dependencies, as wheels.tar
#   python  /opt: the virtual environment with those wheels
#   code    Blixard itself, from this checkout, installed as the README says; copied into each host
#   debs    the packages in $EXTRA_PACKAGES with the dependencies that base lacks, for `scripts/lab install`
#   repo    those packages with all their dependencies, as a repository for `scripts/lab mirror`
#
# A host uses bare, base, or python on top of base. python only adds files, so the layers can be combined either
# by overlayfs or by copying.

LAYERS=$(realpath -m "${LAB_CACHE:-.cache/lab}")
readonly LAYERS
readonly BARE_PACKAGES=(systemd systemd-sysv dbus openssh-server iproute2 iputils-ping curl python3 python3-apt)
readonly HOST_PACKAGES=(nftables logrotate python3-venv python3-libvirt "${RUN_PACKAGES[@]}")
readonly MIRROR_PACKAGES=("${HOST_PACKAGES[@]}" etcd-server etcd-client) # for blixard_consensus: etcd

# layer KIND RELEASE: prints the layer's directory, which may not exist yet.
layer() {
    echo "$LAYERS/$1-$2-$("key_of_$1" "$2" | sha256sum | cut -c 1-12)"
}

key_of_bare() {
    echo "${BARE_PACKAGES[@]}" "${MIRROR_PACKAGES[@]}"
    declare -f fill_bare fill_mirror bootstrap add_packages
}

key_of_base() {
    basename "$(layer bare "$1")"
    declare -f fill_base
    cat packaging/sysusers.d/blixard.conf
}

key_of_wheels() {
    basename "$(layer base "$1")"
    declare -f fill_wheels
    cat constraints/*
    sed -n '/^requires = /p; /^dependencies = \[/,/^\]/p; /^ssh = /p' pyproject.toml
}

key_of_python() {
    basename "$(layer wheels "$1")"
    declare -f fill_python
}

key_of_code() {
    basename "$(layer python "$1")"
    declare -f fill_code
    find blixard packaging pyproject.toml -name __pycache__ -prune -o -type f -print0 | LC_ALL=C sort -z | xargs -0 sha256sum
}

key_of_debs() {
    basename "$(layer base "$1")"
    declare -f fill_debs
    echo "${EXTRA_PACKAGES[@]}"
}

key_of_repo() {
    key_of_debs "$1"
    declare -f fill_repo
}

# make_layer KIND RELEASE: builds the layer if it is missing. Takes a lock, because two labs may need the same
# layer.
make_layer() {
    local directory
    directory=$(layer "$1" "$2")
    mkdir -p "$LAYERS"
    if [ -d "$directory" ]; then return; fi
    exec {lock}>"$LAYERS/$1-$2.lock"
    flock "$lock"
    build_once "$directory" "fill_$1" "$2"
    exec {lock}>&-
}

# Prunes the code layers, since every code change adds one per release. Hosts have copies, so old layers are
# unused. Recent layers are kept, because another lab may be about to copy one.
prune_code_layers() {
    find "$LAYERS" -maxdepth 1 -type d -name 'code-*' -printf '%T@ %p\n' | sort -rn | tail -n +21 | cut -d' ' -f2- |
        while read -r directory; do rm -rf "$directory" "$directory.log"; done
}

# default_release: prints this machine's release, or bookworm on Ubuntu 22.04, whose Python is too old for Blixard.
default_release() {
    case $(host_release) in
    jammy) echo bookworm ;;
    *) host_release ;;
    esac
}

fill_bare() {
    local root=$1
    bootstrap "$root" lab "$2"
    add_packages "$root" "${BARE_PACKAGES[@]}"
    fill_mirror "$root"
    chroot "$root" systemctl --quiet enable systemd-networkd.service
    chroot "$root" systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer
    rm "$root"/etc/ssh/ssh_host_*
    : >"$root/etc/machine-id"
}

# fill_mirror ROOT: creates a local package mirror, because the hosts cannot reach any other mirror.
fill_mirror() {
    local package
    mkdir -p "$1/srv/mirror/partial"
    chroot "$1" apt-get -qq -y -o Dir::Cache::archives=/srv/mirror --no-install-recommends --download-only install "${MIRROR_PACKAGES[@]}"
    empty_caches "$1"
    rm -rf "$1"/srv/mirror/{partial,lock}
    (
        cd "$1/srv/mirror" || exit
        for package in *.deb; do
            dpkg-deb --field "$package"
            printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$package" "$(stat -c %s "$package")" "$(sha256sum "$package" | cut -d' ' -f1)"
        done >Packages
    )
    rm -rf "$1"/etc/apt/sources.list{,.d/*}
    echo 'deb [trusted=yes] file:/srv/mirror ./' >"$1/etc/apt/sources.list"
    chroot "$1" apt-get -qq update
}

fill_base() {
    local root=$1
    cp -a "$(layer bare "$2")" "$root"
    add_packages "$root" "${HOST_PACKAGES[@]}"
    install -m 644 packaging/sysusers.d/blixard.conf "$root/usr/lib/sysusers.d/"
    chroot "$root" systemd-sysusers blixard.conf
    # As in "Host UUID" of docs/getting-started/install.md.
    echo 'host_uuid_source = "machine-id"' >>"$root/etc/libvirt/libvirtd.conf"
    empty_caches "$root"
}

# run_in_base RELEASE BINDS COMMAND...: runs COMMAND in the base layer, which must not change. See enter_chroot for
# BINDS.
run_in_base() {
    local release=$1 binds=$2
    shift 2
    (BINDS=$binds in_chroot "$(layer base "$release")" / env PIP_NO_CACHE_DIR=1 TMPDIR=/dev/shm "$@")
}

# tested_versions RELEASE: prints the constraints file for the release's Python version.
tested_versions() {
    echo "constraints/$(readlink "$(layer base "$1")/usr/bin/python3").txt"
}

fill_wheels() {
    local binds="/srv $PWD"$'\n'"/mnt $1" pip=(env BLIXARD_WEB_LIBRARIES=skip /mnt/pip/bin/pip --disable-pip-version-check -q)
    mkdir -p "$1"
    run_in_base "$2" "$binds" python3 -m venv /mnt/pip
    # As in scripts/lib/python.sh: prefer the tested versions, and fall back to the newest.
    run_in_base "$2" "$binds" "${pip[@]}" wheel --wheel-dir /mnt/wheels --constraint "/srv/$(tested_versions "$2")" '/srv[ssh]' ||
        run_in_base "$2" "$binds" "${pip[@]}" wheel --wheel-dir /mnt/wheels '/srv[ssh]'
    rm "$1"/wheels/blixard-*.whl
    tar -C "$1" -cf "$1/wheels.tar" wheels
    rm -r "$1"/{pip,wheels}
}

fill_python() {
    local binds pip=(/opt/blixard/bin/pip --disable-pip-version-check -q)
    binds="/opt $1/opt"$'\n'"/mnt $(layer wheels "$2")"
    mkdir -p "$1/opt"
    run_in_base "$2" "$binds" python3 -m venv --system-site-packages /opt/blixard
    run_in_base "$2" "$binds" sh -c 'tar -C /dev/shm -xf /mnt/wheels.tar && "$@" /dev/shm/wheels/*.whl' sh "${pip[@]}" install --no-index --no-deps
    # Install the build backend now, so that rebuilding after a code change needs no network.
    run_in_base "$2" "$binds" "${pip[@]}" install --target /opt/build hatchling
}

# fill_debs DIRECTORY RELEASE [APT_OPTION...]
fill_debs() {
    local apt=(apt-get -qq -y -o Debug::NoLocking=1 -o Dir::Cache=/mnt/cache -o Dir::State::Lists=/mnt/lists
        -o Dir::Etc::SourceList=/mnt/etc/apt/sources.list -o Dir::Etc::SourceParts=/mnt/etc/apt/sources.list.d)
    mkdir -p "$1"/{etc/apt/{sources.list.d,trusted.gpg.d},lists/partial,cache/archives/partial}
    if [ "$2" != "$(host_release)" ] && ! is_debian; then echo "deb $(debian_archive) $2 main" >"$1/etc/apt/sources.list"; fi
    if [ "$2" = "$(host_release)" ]; then use_host_sources "$1" "$2"; else use_debian_sources "$1" "$2"; fi
    run_in_base "$2" "/mnt $1" "${apt[@]}" update
    run_in_base "$2" "/mnt $1" "${apt[@]}" "${@:3}" --no-install-recommends --download-only install "${EXTRA_PACKAGES[@]}"
    find "$1/cache/archives" -name '*.deb' -exec mv -t "$1" {} +
    rm -r "${1:?}"/{etc,lists,cache}
}

fill_repo() {
    local file
    fill_debs "$1" "$2" -o Dir::State::status=/dev/null # as if no package were installed
    for file in "$1"/*.deb; do
        dpkg-deb --field "$file"
        printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "${file##*/}" "$(stat -c %s "$file")" "$(sha256sum "$file" | cut -d' ' -f1)"
    done >"$1/Packages"
}

# The web UI's libraries come from the checkout, where scripts/setup puts them, so this build needs no network.
fill_code() {
    local base binds
    binds="/opt $(layer python "$2")/opt"$'\n'"/srv $PWD"$'\n'"/mnt $1"
    mkdir -p "$1"/{usr/bin,etc/systemd/system/multi-user.target.wants}
    run_in_base "$2" "$binds" env PYTHONPATH=/opt/build BLIXARD_WEB_LIBRARIES=skip /opt/blixard/bin/pip --disable-pip-version-check -q \
        install --no-deps --no-index --no-build-isolation --root /mnt /srv
    ln -s /opt/blixard/bin/blixard{,d,-guard} "$1/usr/bin/"
    install -m 644 packaging/systemd/{blixardd,blixard-guard}.service "$1/etc/systemd/system/"
    cp -r packaging/systemd/{blixard-host-services.target,wg-quick@.service.d} "$1/etc/systemd/system/"
    install -D packaging/libvirt/hooks/qemu.d/blixard "$1/etc/libvirt/hooks/qemu.d/blixard"
    # Set up native TLS for live migration, as docs/getting-started/install.md does.
    base=$(layer base "$2")
    install -d -m 755 "$1"/etc/pki{,/qemu}
    install -d -m 750 -g "$(sed -n 's/^libvirt-qemu:x:\([0-9]*\):.*/\1/p' "$base/etc/group")" "$1/etc/pki/qemu/blixard"
    install -m 600 "$base/etc/libvirt/qemu.conf" "$1/etc/libvirt/"
    printf '%s\n' 'migrate_tls_x509_cert_dir = "/etc/pki/qemu/blixard"' 'migrate_tls_x509_verify = 1' >>"$1/etc/libvirt/qemu.conf"
    ln -s ../{blixardd,blixard-guard}.service "$1/etc/systemd/system/multi-user.target.wants/"
}

# accelerator RELEASE: prints kvm or tcg, as probed from a system of that release. The probe takes seconds where
# KVM is broken, so the result is cached until the next boot.
accelerator() {
    local found=$LAYERS/accelerator boot
    boot=$(cat /proc/sys/kernel/random/boot_id)
    if [ "$(sed -n 's/ .*//p' "$found" 2>/dev/null)" != "$boot" ]; then
        # shellcheck disable=SC2016
        if [ -e /dev/kvm ] && run_in_base "$1" "/srv $PWD"$'\n''/dev/kvm /dev/kvm' bash -c 'cd /srv; . scripts/lib.sh; kvm_works'; then
            echo "$boot kvm" >"$found"
        else
            echo "$boot tcg" >"$found"
        fi
    fi
    sed 's/.* //' "$found"
}
