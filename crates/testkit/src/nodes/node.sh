#!/usr/bin/env bash
# Process 1 of a node. nodes.rs starts it in new namespaces, with the node's disk as the working directory.
#
# Usage: node.sh NAME NUMBER REGION RESOLVER
#
# The disk must be on a file system that can hold the layers of an overlay. ext4 can, and overlayfs cannot.
set -euo pipefail

name=$1 number=$2 region=$3 resolver=$4
address=10.0.$number.2
disk=$PWD
pod_network=10.244.0.0/16
service_network=10.96.0.0/12

if (($$ != 1)); then
    echo "$0 replaces /etc and other directories, so it runs only in namespaces of its own" >&2
    exit 2
fi
# The kernel ends all processes of the node with this one.
trap exit TERM
unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=/run KUBECONFIG=/etc/kubernetes/super-admin.conf

# With its own /etc, /run and /var, the node can use the default paths of all programs.
mount_disk() {
    mkdir -p etc etc.work lib log
    mount -t overlay overlay -o "lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/etc.work" /etc
    mount -t tmpfs tmpfs /run
    mount --bind lib /var/lib
    mount --bind log /var/log
    # The machine may have a Kubernetes of its own, and its resolv.conf may be a link.
    rm -rf /etc/kubernetes /etc/containerd /etc/resolv.conf /etc/hosts
    mkdir -p /etc/kubernetes/cni /etc/containerd
    echo "nameserver $resolver" >/etc/resolv.conf
    echo "127.0.0.1 localhost $name" >/etc/hosts
    echo "$name" >/proc/sys/kernel/hostname
}

# Makes the cgroups and the settings of the machine read-only.
protect_machine() {
    local path setting file
    # A new sysfs shows the interfaces of the node. The old one must go, because hidden mounts mislead kubelet.
    mkdir /run/cgroup
    mount --rbind /sys/fs/cgroup /run/cgroup
    umount --lazy /sys
    mount -t sysfs -o ro sysfs /sys
    mount --move /run/cgroup /sys/fs/cgroup
    # crun refuses the hybrid layout of cgroups.
    if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi
    for path in /sys/fs/cgroup /sys/fs/cgroup/*; do
        if mountpoint -q "$path"; then mount -o remount,bind,ro "$path"; fi
    done

    for path in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$path" "$path"; done
    # kubelet insists on these values, so it reads them from ordinary files.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp /run/sysctl.XXXXXX)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    # kubelet needs shared mounts. They were private until now, so they are not shared with the machine.
    mount --make-rshared /
}

# These settings belong to the node's network namespace.
configure_network() {
    sysctl --quiet --write net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
    iptables -t nat -A POSTROUTING -s $pod_network ! -d $pod_network -j MASQUERADE
    # Packets for an address without a load balancer would otherwise go back to the router.
    ip route add blackhole "104.16.$number.0/24"
    cat >cni/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
}

create_credentials() {
    # Without kubernetesVersion, kubeadm would ask the Internet.
    cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $address}
nodeRegistration: {name: $name, criSocket: "unix:///run/containerd/containerd.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
clusterName: $name
kubernetesVersion: $(kubeadm version -o short | grep -o '^v[0-9.]*')
encryptionAlgorithm: ECDSA-P256
networking: {podSubnet: $pod_network, serviceSubnet: $service_network}
dns: {imageRepository: localhost, imageTag: "1"}
END
    kubeadm init phase certs all --config kubeadm.yaml
    kubeadm init phase kubeconfig all --config kubeadm.yaml
    sed "s/kubernetes-super-admin\(@$name\)\?/$name/" super-admin.conf >"$disk/kubeconfig"
}

configure_containerd() {
    printf '#!/bin/sh\nexec crun --cgroup-manager=disabled "$@"\n' >crun
    chmod +x crun
    # The plugin `opt` would write to the machine's /opt, and the snapshotters would try to load kernel modules.
    cat >/etc/containerd/config.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.devmapper"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/busybox:1"
  disable_cgroup = true
  disable_apparmor = true
  restrict_oom_score_adj = true
  cni = {bin_dir = "/usr/lib/cni", conf_dir = "/etc/kubernetes/cni"}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
  options = {BinaryName = "/etc/kubernetes/crun"}
END
}

configure_kubelet_and_proxy() {
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: /etc/kubernetes/pki/ca.crt}}
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
# Updates the volumes of Secrets and ConfigMaps sooner than the default of one minute.
syncFrequency: 10s
# kubelet only reads the cgroups and the settings of the machine.
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
protectKernelDefaults: true
volumePluginDir: /var/lib/kubelet/volume-plugins
# Other values would need CAP_SYS_RESOURCE.
oomScoreAdj: $(</proc/self/oom_score_adj)
maxOpenFiles: $(ulimit -Hn)
# A deleted image could not be pulled again.
evictionHard: {memory.available: "0%", nodefs.available: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
END
    cat >kube-proxy.yaml <<END
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: $KUBECONFIG}
clusterCIDR: $pod_network
oomScoreAdj: $(</proc/self/oom_score_adj)
# Leaves the size of the machine's conntrack table alone.
conntrack: {maxPerCore: 0}
END
}

# Acts as a cloud whose load balancers pass packets through. The router sends these addresses to the node, and
# kube-proxy does the rest.
assign_balancers() {
    local fields='{.spec.type}/{.status.loadBalancer.ingress[0].ip} {.metadata.namespace} {.metadata.name}'
    local state namespace service port requested ip
    kubectl get services --all-namespaces --watch -o "jsonpath=$fields {.spec.ports[0].port} {.spec.loadBalancerIP}{'\n'}" |
        while read -r state namespace service port requested; do
            [[ $state == LoadBalancer/ ]] || continue
            ip=${requested:-104.16.$number.$((port % 100))}
            kubectl --namespace "$namespace" patch service "$service" --subresource status --type merge \
                --patch "{\"status\": {\"loadBalancer\": {\"ingress\": [{\"ip\": \"$ip\"}]}}}"
        done
}

# supervise COMMAND...: runs a program in the background, and restarts it as systemd would, at most 20 times.
supervise() {
    for _ in {1..20}; do
        "$@" >>"/var/log/$1.log" 2>&1 || true
        echo "node: $1 has ended"
        sleep 2
    done &
}

start_programs() {
    supervise containerd
    supervise etcd --data-dir /var/lib/etcd --unsafe-no-fsync
    supervise kube-apiserver --advertise-address "$address" --etcd-servers http://127.0.0.1:2379 --allow-privileged \
        --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction --service-cluster-ip-range $service_network \
        --client-ca-file pki/ca.crt --tls-cert-file pki/apiserver.crt --tls-private-key-file pki/apiserver.key \
        --kubelet-client-certificate pki/apiserver-kubelet-client.crt --kubelet-client-key pki/apiserver-kubelet-client.key \
        --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc.cluster.local \
        --service-account-key-file pki/sa.pub --service-account-signing-key-file pki/sa.key
    until curl --silent --fail --cacert pki/ca.crt "https://$address:6443/readyz" >/dev/null; do sleep 0.5; done

    supervise kube-controller-manager --kubeconfig controller-manager.conf --leader-elect=false --secure-port 0 \
        --use-service-account-credentials --root-ca-file pki/ca.crt --service-account-private-key-file pki/sa.key \
        --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins
    supervise kube-scheduler --kubeconfig scheduler.conf --leader-elect=false --secure-port 0
    supervise kubelet --config kubelet.yaml --kubeconfig kubelet.conf --node-ip "$address" \
        --node-labels "topology.kubernetes.io/region=$region"
    supervise kube-proxy --config kube-proxy.yaml
    supervise assign_balancers
}

mount_disk
protect_machine
cd /etc/kubernetes
configure_network
create_credentials
configure_containerd
configure_kubelet_and_proxy
echo "node: configured"
start_programs
# While bash waits, it also reaps the shims of containerd, which detach from their parent.
wait
