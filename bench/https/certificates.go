package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/control/certs/certstest"
	"shoal/test/framework/web"
)

// shortLifetime makes a certificate renew itself while the benchmark runs.
const shortLifetime = 90 * time.Second

// orderCertificates measures the time from a deployment to a valid handshake on all nodes. In the first round, that
// includes starting the proxies. It then waits for an automatic renewal.
func (b *bench) orderCertificates(ctx context.Context) (err error) {
	ca, err := web.StartCA(ctx, b.lab, shortLifetime)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ca.Close()) }()
	clients := web.Clients(b.lab, ca.Roots)
	var seconds []float64
	var name string
	for round := range b.rounds {
		name = fmt.Sprintf("site%d.example.com", round)
		ca.SetRecords(name, b.lab.Hosts()[round%len(clients)].Address)
		spec, began := web.Service(fmt.Sprint("site", round), 1, map[string]string{labels.HTTPHost: name}), time.Now()
		if err := b.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
			return err
		}
		if _, err := web.AwaitCertificate(ctx, clients, name, nil); err != nil {
			return err
		}
		seconds = append(seconds, time.Since(began).Seconds())
	}
	fmt.Printf("Deployment to a valid handshake on all nodes: %s s, the first %.2f s; %d names, %d certificates\n",
		stats.Summary("%.2f", "", seconds), seconds[0], b.rounds, ca.Accepted(certstest.Finalize))
	old, err := web.AwaitCertificate(ctx, clients, name, nil)
	if err != nil {
		return err
	}
	if _, err := web.AwaitCertificate(ctx, clients, name, old); err != nil {
		return err
	}
	fmt.Printf("Automatic renewal on all nodes: %.0f s before a certificate of %.0f s expired\n",
		time.Until(old.NotAfter).Seconds(), shortLifetime.Seconds())
	return nil
}

// runTestSSL prints the report of testssl.sh for a name with a certificate from the internal CA.
func (b *bench) runTestSSL(ctx context.Context) error {
	spec := web.Service("app", 1, map[string]string{labels.HTTPHost: appName, labels.HTTPTLS: labels.TLSInternal})
	if err := web.Deploy(ctx, b.lab, spec); err != nil {
		return err
	}
	root, err := b.trustInternalCA(ctx)
	if err != nil {
		return err
	}
	if _, err := web.AwaitCertificate(ctx, web.Clients(b.lab, b.roots), appName, nil); err != nil {
		return err
	}
	file := filepath.Join(b.files, "ca.pem")
	if err := os.WriteFile(file, root, 0o600); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "testssl", "--quiet", "--color", "0", "--warnings", "batch", "--nodns", "none",
		"--add-ca", file, "--ip", b.lab.Hosts()[0].Address.String(), appName)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}
