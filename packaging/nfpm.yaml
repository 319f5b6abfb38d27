# The deb and the rpm. scripts/package.sh fills in the values and runs nfpm in a directory with the files.
name: tepui
version: "@VERSION@"
release: "@REVISION@"
arch: "@ARCH@"
section: admin
maintainer: "@MAINTAINER@"
vendor: Tepui
license: Apache-2.0
description: |-
  Cluster manager for services and batch jobs
  Tepui runs processes and containers on a cluster of hosts. It is compatible
  with Apache Mesos, Marathon and Chronos. This package contains the master, the
  agent, both schedulers, service discovery and the command-line client.
changelog: changelog.yaml
scripts:
  postinstall: postinstall
  preremove: preremove
  postremove: postremove
overrides:
  deb:
    depends: ["libc6 (>= @GLIBC@)", "systemd | systemd-sysusers | passwd"]
    # Debian starts the unit haproxy, whose default configuration listens on no port.
    recommends: ["busybox | busybox-static", ca-certificates, conntrack, containernetworking-plugins, haproxy, iproute2, iptables, nftables]
    suggests: [curl, docker.io, keepalived]
  rpm:
    depends: ["libc.so.6(GLIBC_@GLIBC@)(64bit)", /bin/sh, /usr/sbin/useradd]
    recommends: [busybox, ca-certificates, conntrack-tools, containernetworking-plugins, haproxy, iproute, iptables, nftables]
    suggests: [curl, keepalived]
deb:
  compression: gzip
rpm:
  group: System Environment/Daemons
  buildhost: tepui
  # CentOS 7 cannot read zstd.
  compression: gzip
# The script appends the manual pages.
contents:
  - { src: usr, dst: /usr, type: tree }
  - { src: copyright, dst: /usr/share/doc/tepui/copyright, packager: deb }
  - { src: LICENSE, dst: /usr/share/licenses/tepui/LICENSE, type: license, packager: rpm }
