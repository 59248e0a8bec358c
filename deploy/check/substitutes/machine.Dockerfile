# A machine of systemd.md: Debian with systemd, sshd, an operator with sudo, and the unpacked programs.
ARG BASE_IMAGE
FROM ${BASE_IMAGE}
RUN apt-get update \
    && apt-get install --yes --no-install-recommends dbus haproxy openssh-server sudo systemd \
    && systemctl disable haproxy \
    && systemctl mask getty.target timers.target systemd-binfmt systemd-modules-load systemd-sysctl \
    && useradd --create-home admin \
    && echo 'admin ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/admin \
    && useradd --uid 10001 --user-group --home-dir /var/lib/duolog --shell /usr/sbin/nologin duolog
COPY --from=localhost/duolog:local /usr/local /usr/local
# systemd needs version 2 of cgroups. It starts only in a cgroup of its own: a process from outside would be listed as 0.
CMD ["sh", "-c", "mount -t cgroup2 none /sys/fs/cgroup && test -e /sys/fs/cgroup/cgroup.type && ! grep -qx 0 /sys/fs/cgroup/cgroup.procs && exec /usr/lib/systemd/systemd"]
