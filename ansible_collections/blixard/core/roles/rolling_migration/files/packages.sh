#!/bin/sh
# Plans and installs package upgrades, and checks that they have left the host able to boot.
#
#   packages.sh ACTION BOOT_DIRECTORY ACCEPTED...
#
#   simulate     prints apt's plan, with a line "Conf PACKAGE" for each package that is not fully installed, and a
#                line "Waiting hold|phased|kept PACKAGE OLD NEW" for each update that apt does not install
#   plan         the same after updating the package lists, and fails if /boot lacks space for the plan
#   preview      the same as plan, with package lists in a temporary directory
#   lock-holder  prints the process that holds dpkg's lock, if any
#   upgrade      completes an interrupted upgrade, and upgrades all packages
#   bootable     fails if a reboot is unsafe
#
# ACCEPTED are the entries of blixard_accept.
set -u
export LC_ALL=C DEBIAN_FRONTEND=noninteractive DEBIAN_PRIORITY=critical
action=$1 boot=$2
shift 2
accepted=" $* "
status=0
work=$(mktemp -d) || exit
trap 'rm -rf "$work"' EXIT

fail() {
    echo "$*" >&2
    exit 1
}

is_accepted() {
    case $accepted in *" $1 "*) return 0 ;; esac
    return 1
}

# obstacle ID MESSAGE...
obstacle() {
    id=$1
    shift
    is_accepted "$id" && return
    echo "$*. To continue regardless, add $id to blixard_accept" >&2
    status=1
}

# "dpkg --audit" also lists harmless findings, such as a package without checksums.
unfinished_packages() {
    command -v dpkg-query >/dev/null || return 0
    dpkg-query --show --showformat '${db:Status-Abbrev}${binary:Package}\n' | sed -nE 's/^.([HUFWt].|.R)//p'
}

# largest_mib FILE...
largest_mib() {
    bytes=$(stat --dereference --format %s "$@" 2>/dev/null | sort -n | tail -n 1)
    echo $(((${bytes:-0} + 1048575) / 1048576))
}

# require_space MIB PURPOSE
require_space() {
    [ -d "$boot" ] || return 0
    free=$(($(stat --file-system --format '%a * %S' "$boot") / 1048576))
    [ "$free" -ge "$1" ] || obstacle boot/space "$boot has $free MiB of free space, and $2 needs about $1 MiB:" \
        "remove old kernels, for example with 'apt autoremove --purge'"
}

# An upgrade that ended while unpacking leaves unmet dependencies, which --fix-broken installs.
apt_upgrade() {
    apt-get "$@" --quiet --fix-broken --no-remove --with-new-pkgs upgrade
}

# apt lists these updates in indented lines below a heading.
waiting_updates() {
    held=" $(apt-mark showhold | xargs) "
    awk '/^[^ ]/ {listed = /kept back:$|due to phasing:$/; next} listed' "$work/plan" | xargs -r -n 1 | while read -r package; do
        apt-cache "$@" policy "$package" >"$work/policy"
        cause=kept
        if grep -q '(phased [0-9]*%)' "$work/policy"; then cause=phased; fi
        case $held in *" $package "*) cause=hold ;; esac
        echo "Waiting $cause $package $(sed -nE 's/^  (Installed|Candidate): //p' "$work/policy" | xargs)"
    done
}

simulate() {
    apt_upgrade --simulate "$@" >"$work/plan" || fail "$(tail -n 15 "$work/plan")"
    unfinished_packages | sed 's/^/Conf /' >>"$work/plan"
    cat "$work/plan"
    waiting_updates "$@"
}

# Debian's daily job holds the lock of the lists for a while, and apt does not wait for that lock.
update_lists() {
    deadline=$(($(date +%s) + 300))
    until apt-get "$@" -qq --error-on=any update >"$work/update" 2>&1; do
        if ! grep -q '^E: Could not get lock' "$work/update" || [ "$(date +%s)" -ge "$deadline" ]; then
            fail "the package lists cannot be updated: $(cat "$work/update")"
        fi
        sleep 2
    done
}

# Any package can have the initramfs rebuilt, which writes a complete second image before it replaces the first.
plan() {
    update_lists "$@"
    simulate "$@"
    grep -qE '^(Inst|Conf) ' "$work/plan" || return 0
    kernels=$(grep -cE '^Inst linux-image-[0-9]' "$work/plan")
    initramfs=$(largest_mib "$boot"/initrd.img-*)
    require_space $(((kernels * ($(largest_mib "$boot"/vmlinuz-*) + initramfs) + initramfs) * 11 / 10)) "the upgrade"
}

preview() {
    chmod 711 "$work" # apt downloads as an unprivileged user
    mkdir -p "$work/lists/partial"
    # With a copy of the host's lists, apt downloads only the differences.
    lists=
    eval "$(apt-config shell lists Dir::State::Lists/d)"
    find "$lists" -maxdepth 1 -type f ! -name lock -exec cp -p -t "$work/lists" {} + 2>/dev/null
    # The hooks of other packages would write to the host.
    cat >"$work/apt.conf" <<END
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
Dir::State::Lists "$work/lists";
Dir::Cache::pkgcache "";
Dir::Cache::srcpkgcache "";
Dir::Log::Planner "";
END
    plan -c "$work/apt.conf"
}

lock_holder() {
    database=
    eval "$(apt-config shell database Dir::State::status/f)"
    lslocks --noheadings --raw --output COMMAND,PID,PATH 2>/dev/null |
        awk -v lock="$(dirname "$database")/lock-frontend" '$3 == lock {print $1 " (" $2 ")"; exit}'
}

install_updates() {
    # apt refuses to run after an interruption. A failure is left to apt, which may have a corrected version.
    dpkg --force-confdef --force-confold --configure --pending >/dev/null 2>&1 </dev/null
    apt_upgrade --yes -o DPkg::Lock::Timeout=300 \
        -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold >"$work/raw" 2>&1 </dev/null && return
    tr -d '\r' <"$work/raw" | grep -vE '^(\(Reading database|Get:|Preparing to unpack|Selecting previously|$)' >"$work/log"
    # The first error is the cause, and the package's own message precedes it.
    grep -m 1 -B 12 -A 1 '^dpkg: error' "$work/log" >&2 || tail -n 12 "$work/log" >&2
    unfinished=$(unfinished_packages | xargs)
    fail "${unfinished:+These packages are not fully installed: $unfinished. If the update is bad, withdraw it (docs/guides/rolling-upgrades.md). }See /var/log/apt/term.log"
}

# An update can make further updates installable, for example an update of apt or of a package source.
upgrade() {
    install_updates
    if apt_upgrade --simulate 2>/dev/null | grep -q '^Inst '; then install_updates; fi
}

check_initramfs() {
    # A host without any initramfs boots by other means.
    set -- "$boot"/initrd.img-*
    [ -e "$1" ] || return 0
    version=$(find "$boot/" -maxdepth 1 -name 'vmlinuz-[0-9]*' -printf '%f\n' | sed 's/^vmlinuz-//' | sort -V | tail -n 1)
    if is_accepted "kernel/$version"; then version=$(uname -r); fi
    [ -e "$boot/vmlinuz-$version" ] || return 0
    image=$boot/initrd.img-$version
    lister=$(command -v lsinitramfs || command -v lsinitrd || echo true)
    if [ ! -s "$image" ] || ! "$lister" "$image" >/dev/null 2>&1; then
        obstacle boot/initramfs "$image is missing or damaged: run 'update-initramfs -c -k $version' and 'update-grub'"
    fi
}

bootable() {
    unfinished=$(unfinished_packages | xargs)
    [ -z "$unfinished" ] ||
        obstacle boot/packages "these packages are not fully installed: $unfinished. Run 'dpkg --configure --pending'"
    check_initramfs
    require_space 1 "the boot loader"
}

case $action in
simulate) simulate ;;
plan) plan ;;
preview) preview ;;
lock-holder) lock_holder ;;
upgrade) upgrade ;;
bootable) bootable ;;
*) fail "expected simulate, plan, preview, lock-holder, upgrade or bootable" ;;
esac
exit "$status"
