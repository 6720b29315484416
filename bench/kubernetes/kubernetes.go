package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"

	"shoal/overlay/netns"
)

const (
	corePath        = "/api/v1/namespaces/default/"
	servicesPath    = corePath + "services/"
	deploymentsPath = "/apis/apps/v1/namespaces/default/deployments/"
	applyQuery      = "?fieldManager=bench"
)

const serviceYAML = `apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {type: NodePort, selector: {app: %[1]s}, ports: [{port: %[2]d, nodePort: %[3]d}]}`

// deploymentYAML mounts no API token, because Shoal's tasks have none. The last two arguments are further fields of
// the container and of the pod.
const deploymentYAML = `apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      automountServiceAccountToken: false
      dnsPolicy: Default
      containers: [{name: app, image: %[3]q, imagePullPolicy: Never, %[4]s}]
      %[5]s`

// kubernetes is a client of the API server.
type kubernetes struct {
	client     *http.Client
	url, token string
}

// newKubernetes uses the files that credentials.sh has written to dir.
func newKubernetes(c *cluster, dir string) (kubernetes, error) {
	certificate, certificateErr := os.ReadFile(dir + "/server.crt")
	token, tokenErr := os.ReadFile(dir + "/admin.token")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificate)
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return netns.Dial(ctx, c.client, network, address)
		},
	}
	return kubernetes{
		client: &http.Client{Transport: transport, Timeout: waitTimeout},
		url:    "https://" + netip.AddrPortFrom(c.lab.Hosts()[0].Address, 6443).String(), token: string(token),
	}, errors.Join(certificateErr, tokenErr)
}

// call decodes the response into result, unless result is nil.
func (k kubernetes) call(ctx context.Context, method, path, body string, result any) error {
	request, err := http.NewRequestWithContext(ctx, method, k.url+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer "+k.token)
	request.Header.Set("Content-Type", "application/apply-patch+yaml")
	response, err := k.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(response.Body, 1<<20))
	if response.StatusCode >= http.StatusBadRequest {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, raw)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(raw, result)
}

func (k kubernetes) ready(ctx context.Context) error {
	for _, name := range []string{"h1", "h2"} {
		var node map[string]any
		if err := k.call(ctx, http.MethodGet, "/api/v1/nodes/"+name, "", &node); err != nil {
			return err
		}
		if taints := specField(node, "taints"); taints != nil {
			return fmt.Errorf("%s has the taints %v", name, taints)
		}
	}
	return k.call(ctx, http.MethodGet, corePath+"serviceaccounts/default", "", nil)
}

// specField returns a field of an object's specification, or nil.
func specField(object map[string]any, name string) any {
	spec, _ := object["spec"].(map[string]any)
	return spec[name]
}

func (k kubernetes) create(ctx context.Context, s service) error {
	manifest := fmt.Sprintf(serviceYAML, s.name, s.targetPort, s.port)
	return errors.Join(k.update(ctx, s), k.call(ctx, http.MethodPatch, servicesPath+s.name+applyQuery, manifest, nil))
}

func (k kubernetes) update(ctx context.Context, s service) error {
	var container, pod string
	if s.tuned {
		container = "readinessProbe: {httpGet: {path: /health, port: 80}, periodSeconds: 1}, " +
			"lifecycle: {preStop: {sleep: {seconds: 5}}}"
	}
	switch {
	case s.node != "":
		pod = "nodeName: " + s.node
	case s.spread:
		pod = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: kubernetes.io/hostname, " +
			"whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: " + s.name + "}}}]"
	}
	manifest := fmt.Sprintf(deploymentYAML, s.name, s.replicas, s.image(), container, pod)
	return k.call(ctx, http.MethodPatch, deploymentsPath+s.name+applyQuery, manifest, nil)
}

func (k kubernetes) remove(ctx context.Context, s service) error {
	return errors.Join(k.call(ctx, http.MethodDelete, deploymentsPath+s.name, "", nil),
		k.call(ctx, http.MethodDelete, servicesPath+s.name, "", nil))
}

func (k kubernetes) virtualIP(ctx context.Context, s service) (netip.Addr, error) {
	var found map[string]any
	if err := k.call(ctx, http.MethodGet, servicesPath+s.name, "", &found); err != nil {
		return netip.Addr{}, err
	}
	return netip.ParseAddr(fmt.Sprint(specField(found, "clusterIP")))
}
