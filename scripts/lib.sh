# shellcheck shell=bash
# Sourced by every script here, from the repository's root.
shopt -s inherit_errexit # a failing command also aborts a $(...) substitution
# shellcheck source=scripts/lib/ui.sh
. scripts/lib/ui.sh
# shellcheck source=scripts/lib/ledger.sh
. scripts/lib/ledger.sh
# shellcheck source=scripts/lib/packages.sh
. scripts/lib/packages.sh
# shellcheck source=scripts/lib/python.sh
. scripts/lib/python.sh
# shellcheck source=scripts/lib/libvirt.sh
. scripts/lib/libvirt.sh
# shellcheck source=scripts/lib/legs.sh
. scripts/lib/legs.sh
