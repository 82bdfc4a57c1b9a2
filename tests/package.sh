#!/usr/bin/env bash
# Installs the Debian package in OLD, upgrades it to that in NEW, and removes it; the data must stay.
# Then it tries the archive. `cargo xtask soak dist` calls it.
#
# All happens in an overlay of the root file system with its own processes and network, so this
# machine does not change. No systemd runs there: the script starts the unit's command as its user.
set -Eeuo pipefail
trap 'echo "FAIL in line $LINENO: $BASH_COMMAND" >&2' ERR

skip() {
    echo "$1"
    exit 77
}

isolate() {
    local namespaces=(unshare --mount --net --pid --fork --kill-child)
    "${namespaces[@]}" true 2>/dev/null || skip "only root can make namespaces"
    [ ! -e /var/lib/coracle ] || skip "Coracle is installed on this machine"
    exec "${namespaces[@]}" "$0" --enter "$@"
}

enter() {
    local top=$1/../overlay
    mkdir -p "$top"
    mount -t tmpfs tmpfs "$top"
    mkdir "$top"/{upper,work,root}
    mount -t overlay overlay -o "lowerdir=/,upperdir=$top/upper,workdir=$top/work" "$top/root" ||
        skip "cannot mount an overlay"
    mount -t proc proc "$top/root/proc"
    mount -t tmpfs tmpfs "$top/root/run"
    mount --rbind /dev "$top/root/dev"
    cp -R "$1" "$top/root/old"
    cp -R "$2" "$top/root/new"
    cp "$0" "$top/root/package.sh"
    mount -t sysfs sysfs "$top/root/sys"
    ip link set lo up
    exec env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin chroot "$top/root" /package.sh --check
}

# Runs the node of a unit, and checks that the counter has survived all earlier runs.
count() {
    local user line
    user=$(sed -n 's/^User=//p' "$1")
    read -r -a line < <(sed -n 's/^ExecStart=//p' "$1")
    setpriv --reuid "$user" --regid "$user" --clear-groups "${line[@]}" --log error &
    "${line[0]}" ctl status --wait --timeout 60 >/dev/null
    [ "$("${line[0]}" cli incr starts)" = "$2" ]
    kill $!
    wait $!
}

# A crate, the C code inside two others, the Apache License's NOTICE, and Rust's standard library.
check_notices() {
    local text
    for text in '  rustls ' 'Mozilla Public License' PUC-Rio 'Daan Leijen' 'NOTICE of reqsign'; do
        zgrep --count "$text" "$1"/THIRD-PARTY-NOTICES*
    done
    grep -q 'Rust Standard Library' "$1/RUST-NOTICES.html"
}

check() {
    local unit=/lib/systemd/system/coracle.service
    (cd /new && sha256sum --check SHA256SUMS)
    dpkg --install /old/*.deb
    [ ! -e /etc/systemd/system/multi-user.target.wants/coracle.service ]
    # Older kernels have no direct I/O in memory.
    echo 'wal.direct_io = false' >>/etc/coracle/coracle.toml
    count $unit 1

    dpkg --path-include='*' --install /new/*.deb
    [ "$(coracle --version)" = "coracle $(dpkg-query --show --showformat='${Version}' coracle)" ]
    grep -q direct_io /etc/coracle/coracle.toml
    count $unit 2
    check_notices /usr/share/doc/coracle
    ls /usr/share/{man/man1/coracle-ctl-status.1.gz,zsh/vendor-completions/_coracle}
    bash -ec '. /usr/share/bash-completion/completions/coracle; complete -p coracle'
    [ "$(printf 'set greeting hello\nkill 1\nget greeting\n' | coracle demo | tail -1)" = hello ]

    dpkg --remove coracle
    [ ! -e /usr/bin/coracle ]
    dpkg --purge coracle
    [ ! -e /etc/coracle ]

    tar -xf /new/*.tar.gz -C /usr/local --strip-components 1
    install -D -t /etc/coracle /usr/local/share/doc/coracle/coracle.toml
    count /usr/local$unit 3
    check_notices /usr/local/share/doc/coracle
}

case $1 in
--enter) enter "$2" "$3" ;;
--check) check ;;
*) isolate "$1" "$2" ;;
esac
