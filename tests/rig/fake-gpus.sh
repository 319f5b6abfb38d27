#!/bin/sh
# Gives a host two GPUs without hardware: device nodes that no driver serves, a stand-in for NVML, and a CDI file
# in the form that `nvidia-ctk cdi generate` writes. Opening a node fails with "No such device or address" where
# it is allowed. An agent needs ROOT/usr/lib in its library path, ROOT/etc/cdi in --cdi_spec_dirs, and
# FAKE_GPUS=ROOT/etc/fake-gpus; an empty ROOT needs none of that.
# Usage: fake-gpus.sh LIBFAKE_NVML_SO ROOT
set -eu
root=$2
mkdir -p "$root/dev" "$root/etc/cdi" "$root/etc/fake-gpus" "$root/usr/lib" "$root/usr/bin"
cp "$1" "$root/usr/lib/libnvidia-ml.so.1"
echo driver >"$root/usr/lib/libcuda.so.580.1"

cat >"$root/usr/bin/fake-cdi-hook" <<'END'
#!/bin/sh
set -eu
rootfs=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/')/rootfs
ln -s "$1" "$rootfs/usr/lib/libcuda.so.1"
env >"$rootfs/usr/lib/hook-environment"
END
# A Docker engine that finds this program at its start accepts requests for GPUs.
cat >"$root/usr/bin/nvidia-container-runtime-hook" <<'END'
#!/usr/bin/python3
import json, os, stat, sys
state = json.load(sys.stdin)
config = json.load(open(state["bundle"] + "/config.json"))
variables = dict(entry.split("=", 1) for entry in config["process"]["env"])
for index in variables["NVIDIA_VISIBLE_DEVICES"].split(","):
    node = f"/proc/{state['pid']}/root{config['root']['path']}/dev/nvidia{index}"
    os.mknod(node, stat.S_IFCHR | 0o666, os.makedev(195, int(index)))
END
chmod +x "$root/usr/bin/fake-cdi-hook" "$root/usr/bin/nvidia-container-runtime-hook"

mknod -m 666 "$root/dev/nvidiactl" c 195 255
cat >"$root/etc/cdi/nvidia.yaml" <<END
---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
    env:
        - NVIDIA_VISIBLE_DEVICES=void
    deviceNodes:
        - path: /dev/nvidiactl
          hostPath: $root/dev/nvidiactl
    hooks:
        - hookName: createContainer
          path: $root/usr/bin/fake-cdi-hook
          args: [fake-cdi-hook, libcuda.so.580.1]
          env: [NVIDIA_CTK_DEBUG=false]
    mounts:
        - hostPath: $root/usr/lib/libcuda.so.580.1
          containerPath: /usr/lib/libcuda.so.580.1
          options: [ro, nosuid, nodev, rbind, rprivate]
devices:
END
for index in 0 1; do
    mknod -m 666 "$root/dev/nvidia$index" c 195 "$index"
    echo 'NVIDIA A100-SXM4-40GB,40960,0,0,0' >"$root/etc/fake-gpus/$index"
    cat >>"$root/etc/cdi/nvidia.yaml" <<END
    - name: "$index"
      containerEdits:
        deviceNodes:
            - path: /dev/nvidia$index
              hostPath: $root/dev/nvidia$index
END
done
