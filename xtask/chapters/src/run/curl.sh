#!/bin/sh
# Stands in for curl on a node. Runs the real curl, and lets it note the status of each answer for
# the shell of the block. The output and the exit code stay the same.
__real=/usr/lib/quorate-book/curl
__logs=/usr/lib/quorate-book/http

# sudo clears the environment, so only the parents lead to that shell.
__child=$$ __shell=$PPID
while [ ! -w "$__logs/$__shell" ]; do
    { read -r __stat <"/proc/$__shell/stat"; } 2>/dev/null || exec "$__real" "$@"
    __stat=${__stat##*) ? }
    __child=$__shell __shell=${__stat%% *}
done

# The shell lists its jobs, which do not belong to its current command.
while read -r __line; do
    case $__line in off | "$__child") exec "$__real" "$@" ;; http*) break ;; esac
done <"$__logs/$__shell"

# The flag would replace a format from these files.
if [ $# = 0 ] || grep -qsE '^ *(-w|(--)?write-out)' \
    "${CURL_HOME:-$HOME}/.curlrc" "${XDG_CONFIG_HOME:-$HOME/.config}/curlrc"; then
    exec "$__real" "$@"
fi

__file='%{filename_effective}'
[ -p /dev/stdout ] || [ -S /dev/stdout ] || [ -t 1 ] || __file=redirected
__note="%output{>>$__logs/$__shell}http %{response_code} %{exitcode} %{method} %{url} $__file\\n"

# The last -w of a request wins, so the caller's own format gets the note too.
__next='' __has_formats=''
for __word; do
    shift
    __this=$__next __next=''
    case $__this:$__word in
    value:* | format:*[%\\]) ;;
    format:@*) [ ! -r "${__word#@}" ] || __word=$(tr -d '\r\n' <"${__word#@}")$__note ;;
    format:*) __word=$__word$__note ;;
    :-[dFHou] | :--data*) __next=value ;;
    :--write-out) __next=format __has_formats=1 ;;
    :--next | :-:) set -- "$@" "$__word" -w && __word=$__note __has_formats=1 ;;
    :-- | :--config | :-*[wK]*)
        __has_formats=1
        # Only flags without a value can stand before the w, as in -sSw.
        case ${__word%%w*} in
        -*[!46fgiIJkLNOsSv]*) ;;
        "${__word%w}") __next=format ;;
        *) case $__word in *[!%\\]) __word=$__word$__note ;; esac ;;
        esac
        ;;
    esac
    set -- "$@" "$__word"
done

# At the end, the flag does not disturb `pkill -f`. But -q works only as the first argument.
case $__has_formats:$__word in :[!-]*) exec "$__real" "$@" -w "$__note" ;; esac
case $1 in -q* | --disable) exec "$__real" -q -w "$__note" "$@" ;; esac
exec "$__real" -w "$__note" "$@"
