apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true, KubeletCrashLoopBackOffMax: true}
# By default, a few kills would keep a member down for minutes.
crashLoopBackOff: {maxContainerRestartPeriod: 1s}

tlsCertFile: /run/lab/server.crt
tlsPrivateKeyFile: /run/lab/server.key
authentication: {x509: {clientCAFile: /run/lab/ca.crt}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}

clusterDomain: cluster.local
clusterDNS: [169.254.20.10]
resolvConf: ""
volumePluginDir: /var/lib/kubelet/volume-plugins

# The memory, the swap and the cgroup controllers are the machine's, and not the kubelet's to manage.
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
evictionHard: {memory.available: "0%"}
localStorageCapacityIsolation: false
# A deleted image could not be pulled again.
imageGCHighThresholdPercent: 100
