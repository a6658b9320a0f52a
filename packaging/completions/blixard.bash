# shellcheck shell=bash
# Bash completion for blixard. Install as /usr/share/bash-completion/completions/blixard.
# Commands and options come from the CLI itself. VM and image names come from the daemon.

_blixard() {
    local words=("${COMP_WORDS[@]}") cword=$COMP_CWORD cur=${COMP_WORDS[COMP_CWORD]} IFS=$'\n'
    # bash splits words at colons, but an image reference (NAME:VERSION) must stay one word.
    if declare -F _get_comp_words_by_ref >/dev/null; then
        _get_comp_words_by_ref -n : cur words cword
    fi
    mapfile -t COMPREPLY < <(
        COMP_WORDS="${words[*]}" COMP_CWORD=$cword _BLIXARD_COMPLETE=complete_bash "$1" 2>/dev/null
    )
    if declare -F __ltrim_colon_completions >/dev/null; then
        __ltrim_colon_completions "$cur"
    fi
}

complete -o default -F _blixard blixard
