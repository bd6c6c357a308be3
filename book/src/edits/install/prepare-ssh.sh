#!/bin/sh
# Prepares a test node for the chapters that use ssh. h1 to h3 become servers without quorate or
# etcd, and h4 becomes the operator's machine. Never run this on a real server.
set -eu

case $(hostname) in
h1 | h2 | h3)
    rm -r /usr/bin/quorate /usr/lib/systemd/system/quorate.service /etc/quorate /etc/default/quorate /usr/local/bin/etcd*
    rm -rf /usr/lib/quorate
    apt-get -qq install openssh-server >/dev/null 2>&1
    ;;
h4)
    apt-get -qq install openssh-client >/dev/null 2>&1
    ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
    echo StrictHostKeyChecking=accept-new >~/.ssh/config
    ;;
esac
