#!/bin/sh
# Runs a Kubernetes node inside isolate.sh until the standard input closes. Node 1 also runs the control plane.
# The arguments are the node's number (1 or 2), its address, the other node's address, and kube-proxy's mode.
set -eu
[ $PPID = 1 ] && [ ! -w /proc/sys/vm/swappiness ] || { echo "run node.sh through isolate.sh" >&2; exit 1; }
n=$1 address=$2 peer_address=$3 mode=$4 peer=$((3 - $1))
pods=10.42.0.0/16 services=10.43.0.0/16
export PATH="/opt/bin:$PATH" HOME=/tmp
cd /opt
hostname "h$n"

# A background command reads /dev/null unless its input is redirected.
exec 3<&0
{ cat <&3; kill $$; } &

# start runs a daemon, and ends the node if the daemon exits.
start() {
	{ "$@" >"/var/log/$1.log" 2>&1 || tail -n 5 "/var/log/$1.log"; echo "$1 has exited"; kill $$; } &
}

# These are the links, routes and rules of flannel's VXLAN backend. The node has no default route.
sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
ip -batch - <<END
link add flannel.1 address 02:42:00:00:00:0$n type vxlan id 1 local $address dev eth0 dstport 8472 nolearning
address add 10.42.$n.0/32 dev flannel.1
link set flannel.1 up
neighbor add 10.42.$peer.0 lladdr 02:42:00:00:00:0$peer dev flannel.1 nud permanent
route add 10.42.$peer.0/24 via 10.42.$peer.0 dev flannel.1 onlink
route add $services dev eth0
END
bridge fdb add "02:42:00:00:00:0$peer" dev flannel.1 dst "$peer_address"
iptables -t nat -A POSTROUTING -s $pods ! -d $pods -j MASQUERADE --random-fully

mkdir /run/cni
cat >/run/cni/bridge.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
	"type": "bridge", "bridge": "cni0", "mtu": 1450, "isDefaultGateway": true, "hairpinMode": true,
	"ipam": {"type": "host-local", "subnet": "10.42.$n.0/24"}}]}
END
# Negative OOM scores would require CAP_SYS_RESOURCE.
cat >/run/containerd.toml <<END
version = 2
disabled_plugins = [
	"io.containerd.internal.v1.opt", "io.containerd.tracing.processor.v1.otlp", "io.containerd.snapshotter.v1.aufs",
	"io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.zfs",
]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/shoal/pause:latest"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "/opt/cni", conf_dir = "/run/cni"}
END
cat >/run/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $address
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
protectKernelDefaults: true
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 100Mi}
resolvConf: ""
volumePluginDir: /var/lib/volume-plugins
END

start containerd --config /run/containerd.toml
if [ "$n" = 1 ]; then
	start etcd --data-dir /var/lib/etcd --listen-peer-urls http://127.0.0.1:2380 \
		--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379
	# Size estimates require a newer etcd. With this etcd, they would fail repeatedly and waste CPU time.
	start kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address "$address" --advertise-address "$address" \
		--tls-cert-file server.crt --tls-private-key-file server.key --token-auth-file tokens.csv --profiling=false \
		--anonymous-auth=false --authorization-mode Node,RBAC --enable-admission-plugins NodeRestriction \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
		--service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range $services \
		--feature-gates SizeBasedListCostEstimate=false
fi
until [ -S /run/containerd/containerd.sock ]; do sleep 0.2; done
for image in images/*; do ctr --namespace k8s.io images import "$image" >/dev/null; done
until curl --silent --fail --config readyz.curl >/dev/null; do sleep 1; done
if [ "$n" = 1 ]; then
	start kube-controller-manager --kubeconfig controllers.conf --leader-elect=false --secure-port 0 \
		--use-service-account-credentials --service-account-private-key-file accounts.key --root-ca-file server.crt \
		--flex-volume-plugin-dir /var/lib/volume-plugins
	start kube-scheduler --kubeconfig scheduler.conf --leader-elect=false --secure-port 0
fi
start kubelet --kubeconfig "h$n.conf" --config /run/kubelet.yaml --node-ip "$address"
start kube-proxy --kubeconfig proxy.conf --proxy-mode "$mode" --cluster-cidr $pods --oom-score-adj 0 \
	--healthz-bind-address 127.0.0.1:10256 --conntrack-max-per-core 0 \
	--conntrack-tcp-timeout-established 0s --conntrack-tcp-timeout-close-wait 0s
wait
