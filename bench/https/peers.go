package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// peer is another reverse proxy. Its configuration is /files/NAME.EXTENSION, in which UPSTREAM stands for a task.
type peer struct {
	name, extension, command, config string
	port                             uint16
}

const traefikCertificate = `
tls:
  certificates: [{certFile: /files/pair.pem, keyFile: /files/pair.pem}]
`

// traefikCommand turns off the requests that Traefik would send to the internet.
const traefikCommand = "/programs/conda/bin/traefik --global.checknewversion=false --global.sendanonymoususage=false " +
	"--entrypoints.web.address=:443 --providers.file.filename=/files/Traefik.yml"

// peers keep their upstream connections open, set the forwarded headers and write no access log, as Shoal does.
var peers = []peer{
	{name: "Traefik", extension: "yml", port: 8441, command: traefikCommand, config: traefikCertificate + `
http:
  routers: {app: {rule: 'Host("app.example.com")', service: app, tls: {}}}
  services: {app: {loadBalancer: {servers: [{url: "http://UPSTREAM"}]}}}
`},
	{name: "Caddy", extension: "caddyfile", port: 8442,
		command: "/programs/conda/bin/caddy run --adapter caddyfile --config /files/Caddy.caddyfile", config: `
{
	admin off
	auto_https off
	ocsp_stapling off
}
https://app.example.com {
	tls /files/pair.pem /files/pair.pem
	reverse_proxy UPSTREAM {
		transport http {
			keepalive_idle_conns_per_host 256
			compression off
		}
	}
}
`},
	{name: "nginx", extension: "conf", port: 8443, command: "/programs/nginx -e stderr -c /files/nginx.conf", config: `
daemon off; user root; worker_processes auto; pid /nginx.pid; error_log stderr;
events { worker_connections 4096; }
http {
	access_log off; keepalive_requests 10000000; proxy_buffers 8 32k; proxy_max_temp_file_size 0;
	client_body_temp_path /t1; proxy_temp_path /t2; fastcgi_temp_path /t3; uwsgi_temp_path /t4; scgi_temp_path /t5;
	upstream app { server UPSTREAM; keepalive 256; keepalive_requests 10000000; }
	server {
		listen 443 ssl http2; server_name app.example.com;
		ssl_certificate /files/pair.pem; ssl_certificate_key /files/pair.pem; ssl_protocols TLSv1.2 TLSv1.3;
		location / {
			proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection "";
			proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr;
			proxy_set_header X-Forwarded-Proto $scheme;
		}
	}
}
`},
	{name: "HAProxy", extension: "cfg", port: 8444, command: "/usr/sbin/haproxy -f /files/HAProxy.cfg", config: `
global
	maxconn 4096
defaults
	mode http
	timeout connect 5s
	timeout client 90s
	timeout server 90s
frontend web
	bind :443 ssl crt /files/pair.pem alpn h2,http/1.1
	option forwardfor
	http-request set-header X-Forwarded-Proto https
	use_backend app if { req.hdr(host),field(1,:) -i app.example.com }
backend app
	http-reuse always
	server task UPSTREAM
`},
}

// discoveringTraefik finds its routes and tasks through the API. It polls every second instead of every 15 seconds.
var discoveringTraefik = peer{
	name: "Traefik", extension: "yml", port: 8441, config: traefikCertificate,
	command: traefikCommand + " --providers.swarm.network=" + peerNetwork +
		" --providers.swarm.refreshSeconds=1 --providers.swarm.exposedByDefault=false",
}

func traefikLabels(service, name, scheme string) map[string]string {
	balancer := "traefik.http.services." + service + ".loadbalancer.server."
	return map[string]string{
		"traefik.enable": "true", "traefik.http.routers." + service + ".rule": "Host(`" + name + "`)",
		"traefik.http.routers." + service + ".tls": "true", balancer + "port": "80", balancer + "scheme": scheme,
	}
}

// start runs the peer as a service on h1 with a port in host mode, as a user would for the best speed. The task uses
// the machine's programs and libraries.
func (b *bench) start(ctx context.Context, p peer, upstream netip.AddrPort) (proxy, error) {
	config := strings.ReplaceAll(p.config, "UPSTREAM", upstream.String())
	if err := os.WriteFile(filepath.Join(b.files, p.name+"."+p.extension), []byte(config), 0o600); err != nil {
		return proxy{}, err
	}
	h1 := b.lab.Hosts()[0]
	spec := web.Service(strings.ToLower(p.name), 1, nil, lab.On(h1.Name), lab.Attached(peerNetwork))
	container := spec.TaskTemplate.ContainerSpec
	container.Command = strings.Fields(p.command)
	for target, source := range map[string]string{
		"/files": b.files, "/programs": b.programs, "/var/run/docker.sock": h1.Socket, "/usr": "/usr", "/lib": "/lib",
		"/lib64": "/lib64", "/etc/passwd": "/etc/passwd", "/etc/group": "/etc/group",
	} {
		container.Mounts = append(container.Mounts,
			mount.Mount{Type: mount.TypeBind, Source: source, Target: target, ReadOnly: true})
	}
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{
		Protocol: network.TCP, TargetPort: 443, PublishedPort: uint32(p.port),
		PublishMode: swarm.PortConfigPublishModeHost,
	}}}
	if err := web.Deploy(ctx, b.lab, spec); err != nil {
		return proxy{}, err
	}
	tasks, err := lab.Running(ctx, b.lab, spec.Name, 1)
	if err != nil {
		return proxy{}, fmt.Errorf("start %s: %w", p.name, err)
	}
	client := web.Client{Proxy: netip.AddrPortFrom(h1.Address, p.port), Roots: b.roots}
	return proxy{name: p.name, Client: client, pid: lab.Pid(tasks[0])}, nil
}
