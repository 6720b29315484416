#!/bin/sh
# Writes the API server's keys, and a token and a kubeconfig for each component, to the current directory.
# The argument is the API server's address.
set -eu
umask 077

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=kubernetes \
	-addext "subjectAltName=IP:$1" -keyout server.key -out server.crt
openssl ecparam -genkey -name prime256v1 -noout -out accounts.key
while read -r name user group; do
	token=$(openssl rand -hex 16)
	printf %s "$token" >"$name.token"
	echo "$token,$user,$name${group:+,$group}" >>tokens.csv
	cat >"$name.conf" <<-END
		apiVersion: v1
		kind: Config
		clusters: [{name: lab, cluster: {server: "https://$1:6443", certificate-authority: server.crt}}]
		users: [{name: lab, user: {token: "$token"}}]
		contexts: [{name: lab, context: {cluster: lab, user: lab}}]
		current-context: lab
	END
done <<END
admin admin system:masters
controllers system:kube-controller-manager
scheduler system:kube-scheduler
proxy system:kube-proxy
h1 system:node:h1 system:nodes
h2 system:node:h2 system:nodes
END
printf '%s\n' "url https://$1:6443/readyz" "cacert server.crt" "oauth2-bearer $(cat admin.token)" >readyz.curl
