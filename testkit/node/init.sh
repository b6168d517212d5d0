#!/usr/bin/env bash
# Process 1 of the test node: init.sh FOLDER ADDRESS COMMAND...
#
# Gives the new namespaces their own file systems and network, then runs the command. Of the host's root file system
# only FOLDER stays writable. When this script exits, the kernel ends every other process of the node.
set -euo pipefail
(($$ == 1)) || { echo "init.sh only runs in namespaces of its own: use make node" >&2; exit 1; }
folder=$1 address=$2
shift 2

mount --bind "$folder" "$folder"
mount -o remount,bind,ro /
for path in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 node "$path"; done

# Only network sysctls belong to a namespace. The kubelet insists on setting six others, and gets plain files for them.
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
for name in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
  cat "/proc/sys/$name" > "/run/${name##*/}"
  mount --bind "/run/${name##*/}" "/proc/sys/$name"
done

# A cgroup hierarchy that is mounted again in a cgroup namespace has the node's cgroup as its root.
hierarchies=$(findmnt --raw --noheadings --types cgroup,cgroup2 --output FSTYPE,TARGET,FS-OPTIONS | grep ' /sys/fs/cgroup')
umount --lazy /sys
mount -t sysfs sysfs /sys
mount -o remount,bind,ro /sys
mount -t tmpfs -o mode=755 node /sys/fs/cgroup
while read -r type path options; do
  mkdir -p "$path"
  mount -t "$type" -o "$(sed 's/,release_agent=[^,]*//' <<< "$options")" cgroup "$path"
  # The daemons share one cgroup, as on a real node. Otherwise each of their threads would weigh as much as all Pods.
  if [[ $type == cgroup2 || -e $path/cpu.shares ]]; then
    mkdir "$path/system"
    echo 1 > "$path/system/cgroup.procs"
  fi
done <<< "$hierarchies"
mount --make-rshared /

hostname node
ip link set lo up
# With a fixed MAC address the bridge does not take a new one whenever a Pod comes or goes.
ip link add cni0 address 02:00:00:00:00:01 type bridge
ip address add "$address" dev cni0
ip link set cni0 up
ip route add default dev cni0

# Not exec: this shell reaps the orphans, such as containerd's shims.
"$@"
exit
