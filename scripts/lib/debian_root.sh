# shellcheck shell=bash
# Builds a Debian root file system with debootstrap from this host's package sources.

# build_once DIRECTORY FUNCTION [ARGS...]: unless DIRECTORY exists, FUNCTION fills a temporary directory, which
# is renamed to DIRECTORY on success.
build_once() {
    local directory=$1 function=$2 status=0
    shift 2
    if [ -d "$directory" ]; then return; fi
    echo "building $directory"
    rm -rf --one-file-system "$directory.part"
    ("$function" "$directory.part" "$@") >"$directory.log" 2>&1 &
    # Run in the background and wait, because bash ignores `set -e` in a function that is part of a condition.
    wait $! || status=$?
    if [ "$status" -ne 0 ]; then
        tail -n 15 "$directory.log"
        fail "$function failed; its log is $directory.log" "less $directory.log"
    fi
    mv "$directory.part" "$directory"
}

# host_release: prints this host's release codename, such as bookworm.
host_release() {
    # shellcheck source=/dev/null
    (. /etc/os-release && echo "$VERSION_CODENAME")
}

# bootstrap ROOT HOSTNAME RELEASE: installs a minimal system. RELEASE is this host's release or a Debian
# release.
bootstrap() {
    local root=$1 release=$3 keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    if [ "$release" = "$(host_release)" ]; then
        debootstrap --variant=minbase "$release" "$root" "$(archive "$release")"
        use_host_sources "$root" "$release"
    else
        install_packages debian-archive-keyring # Ubuntu has none
        debootstrap --variant=minbase --keyring="$keyring" "$release" "$root" "$(debian_archive)"
        use_debian_sources "$root" "$release"
    fi
    use_host_network "$root"
    echo "$2" >"$root/etc/hostname"
    echo "127.0.1.1 $2" >>"$root/etc/hosts"
    # A private network may use its own certificate authority.
    if compgen -G '/usr/local/share/ca-certificates/*.crt' >/dev/null; then
        mkdir -p "$root/usr/local/share/ca-certificates"
        cp /usr/local/share/ca-certificates/*.crt "$root/usr/local/share/ca-certificates/"
        add_packages "$root" ca-certificates
    fi
    # Upgrade now, so that installing a package later does not also upgrade other packages.
    chroot "$root" apt-get -qq update
    chroot "$root" env DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o Dpkg::Use-Pty=0 upgrade
    empty_caches "$root"
}

add_packages() {
    local root=$1
    shift
    chroot "$root" apt-get -qq update
    chroot "$root" env DEBIAN_FRONTEND=noninteractive apt-get -qq -y -o Dpkg::Use-Pty=0 install --no-install-recommends "$@"
}

empty_caches() {
    chroot "$1" apt-get clean
    rm -rf "$1"/var/lib/apt/lists/*
}

# source_files CODENAME: prints this host's apt source files that name the release. Third-party sources are
# omitted, because their keys and packages do not belong in a minimal system.
source_files() {
    grep -lEs "(^|[[:space:]])$1([[:space:]-]|\$)" /etc/apt/sources.list /etc/apt/sources.list.d/*
}

# archive CODENAME: prints the first archive URL in those source files.
archive() {
    source_files "$1" | xargs cat | grep -v '^#' | grep -oE '(https?|file|mirror)[+a-z]*:[^] ]+' | head -n 1
}

use_host_sources() {
    local root=$1 codename=$2 file
    rm -f "$root/etc/apt/sources.list"
    for file in $(source_files "$codename"); do cp "$file" "$root$file"; done
    for file in /etc/apt/trusted.gpg.d/*; do cp "$file" "$root/etc/apt/trusted.gpg.d/"; done
}

# debian_archive: prints a Debian mirror. A Debian host's mirror has all releases; an Ubuntu mirror has none.
debian_archive() {
    if is_debian; then archive "$(host_release)"; else echo http://deb.debian.org/debian; fi
}

is_debian() {
    # shellcheck source=/dev/null
    (. /etc/os-release && [ "$ID" = debian ])
}

# use_debian_sources ROOT RELEASE: copies this host's sources, with RELEASE replacing the host's release.
use_debian_sources() {
    local root=$1 release=$2 own file
    if ! is_debian; then
        echo "deb http://deb.debian.org/debian-security $release-security main" >>"$root/etc/apt/sources.list"
        return
    fi
    own=$(host_release)
    use_host_sources "$root" "$own"
    for file in $(source_files "$own"); do
        sed -i -E "s/(^|[[:space:]])$own([[:space:]-]|\$)/\1$release\2/g" "$root$file"
    done
}

use_host_network() {
    local root=$1 file
    # Copy only the apt settings for reaching the archive (proxies, checks, retries). The rest is for other
    # programs.
    while read -r file; do
        cp "$file" "$root$file"
    done < <(grep -lEs '^ *Acquire::(http|https|ftp|Check|Retries|ForceIPv)' /etc/apt/apt.conf.d/*)
    if [ -f /etc/pip.conf ]; then cp /etc/pip.conf "$root/etc/pip.conf"; fi
    cp --dereference /etc/resolv.conf /etc/hosts "$root/etc/"
}

# clean_environment: prints a clean environment that inherits only this host's package index and proxy
# settings.
clean_environment() {
    env | grep -iE '^(PIP_(INDEX_URL|EXTRA_INDEX_URL|TRUSTED_HOST|CERT|PROXY|DEFAULT_TIMEOUT)|(https?|no)_proxy|SSL_CERT_FILE|CI)=' || true
    echo HOME=/root
    echo PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    echo LANG=C.UTF-8
    echo TERM=dumb
}

# in_chroot ROOT DIRECTORY COMMAND...: runs COMMAND in private PID and mount namespaces with a private /run, so
# that its libvirtd cannot conflict with the host's and no process outlives it. Replaces the calling shell.
in_chroot() {
    local root=$1 directory=$2 environment
    shift 2
    mapfile -t environment < <(clean_environment)
    exec unshare --mount --pid --fork --kill-child --uts bash scripts/lib/enter_chroot "$root" "$directory" \
        env -i "${environment[@]}" "$@"
}
