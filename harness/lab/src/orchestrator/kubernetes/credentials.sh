# Writes a cluster's throwaway keys, and the kubeconfig of its administrator, which the daemons use too.
# Arguments: API_SERVER_ADDRESS CONTEXT OWNER

address=$1 context=$2 owner=$3

# certificate NAME OPTION...: writes NAME.key and NAME.crt.
certificate() {
    name=$1
    shift
    openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 \
        -addext subjectKeyIdentifier=hash -keyout "$name.key" -out "$name.crt" "$@"
}
signed='-CA ca.crt -CAkey ca.key -addext authorityKeyIdentifier=keyid'
service=DNS:kubernetes.default

certificate ca -subj "/CN=$context" -addext basicConstraints=critical,CA:TRUE -addext keyUsage=keyCertSign
certificate admin $signed -subj /O=system:masters/CN=admin
certificate server $signed -subj /CN=kubernetes \
    -addext "subjectAltName=IP:$address,IP:10.96.0.1,DNS:kubernetes,$service,$service.svc,$service.svc.cluster.local"

cat >kubeconfig <<END
apiVersion: v1
kind: Config
current-context: $context
contexts: [{name: $context, context: {cluster: lab, user: admin}}]
clusters: [{name: lab, cluster: {server: "https://$address:6443", certificate-authority: ca.crt}}]
users: [{name: admin, user: {client-certificate: admin.crt, client-key: admin.key}}]
END
chmod 600 kubeconfig
chown -R "$owner:$owner" .
