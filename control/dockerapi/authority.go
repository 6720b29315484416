package dockerapi

import (
	"bytes"
	"context"
	"errors"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/orchestrate/rotation"
	"shoal/control/store"
)

// checkFirstCA refuses settings of the certificate authority that a new swarm cannot begin with.
func checkFirstCA(c swarm.CAConfig) error {
	if c.SigningCACert != "" && c.SigningCAKey == "" {
		return api.Errorf(api.Invalid, "a new swarm cannot use an external CA, because it has no client certificate "+
			"yet: create the swarm first, then run `docker swarm ca --rotate --ca-cert FILE --external-ca ...`")
	}
	return checkExternalCAs(c.ExternalCAs, nil)
}

// externalTryTimeout bounds the time for all external authorities that a request names.
const externalTryTimeout = 20 * time.Second

// tryExternalCAs refuses to change to an authority without its key unless an external authority issues its
// certificates now. Otherwise the change would begin and never end.
func (a *API) tryExternalCAs(ctx context.Context, c *swarm.CAConfig) error {
	if c.SigningCACert == "" || c.SigningCAKey != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, externalTryTimeout)
	defer cancel()
	var errs []error
	for _, e := range c.ExternalCAs {
		if e == nil || !ca.SignsFor(e, []byte(c.SigningCACert)) {
			continue
		}
		if err := checkExternalCAs([]*swarm.ExternalCA{e}, nil); err != nil {
			return err
		}
		err := a.cfg.Lifecycle.TryExternalCA(ctx, e.URL, []byte(c.SigningCACert))
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	if len(errs) > 0 {
		return api.Errorf(api.Invalid, "no external CA could issue a certificate for this root CA: %w",
			errors.Join(errs...))
	}
	return nil // changeCA says what is missing
}

// changeCA starts a change of the certificate authority if the new spec of c asks for one. old is the cluster before
// the update, from v.
func changeCA(v *store.View, old, c *api.Cluster, now time.Time) error {
	config := &c.Spec.CAConfig
	cert, key := config.SigningCACert, config.SigningCAKey
	config.SigningCACert, config.SigningCAKey = "", "" // as in Docker, the spec does not keep them
	root, err := wantedCA(cert, key, config.ForceRotate != old.Spec.CAConfig.ForceRotate, now)
	if err != nil {
		return err
	}
	if err := checkExternalCAs(config.ExternalCAs, old.Spec.CAConfig.ExternalCAs); err != nil {
		return err
	}
	issuer, issuerKey := c.CACert, c.CAKey
	if c.CARotation.Phase == api.CATrust {
		issuer, issuerKey = c.CARotation.Cert, c.CARotation.Key // the next issuer
	}
	if root != nil {
		issuer = root.CertPEM()
	}
	if !bytes.Equal(issuer, c.CACert) {
		config.ExternalCAs = withCACerts(config.ExternalCAs, old.Spec.CAConfig.ExternalCAs, c.CACert, issuer)
	}
	external := slices.ContainsFunc(config.ExternalCAs, func(e *swarm.ExternalCA) bool {
		return ca.SignsFor(e, issuer)
	})
	switch {
	case root == nil && len(issuerKey) == 0 && !external:
		return api.Errorf(api.Invalid, "the swarm does not have the key of its root CA: keep an --external-ca that "+
			"has the key, or replace the root CA with `docker swarm ca --rotate`")
	case root == nil:
		return nil
	case key == "" && cert != "" && !external:
		return api.Errorf(api.Invalid,
			"the CA certificate has no signing key: specify --ca-key, or an --external-ca that has the key")
	}
	return rotateCA(v, c, root, now)
}

// wantedCA returns the authority that a user provides or asks for, nil to keep the present one.
func wantedCA(cert, key string, rotate bool, now time.Time) (*ca.Root, error) {
	switch {
	case cert == "" && key == "" && !rotate:
		return nil, nil
	case cert == "" && key == "":
		return ca.NewRoot(now)
	}
	return ca.RootOfUser(cert, key, now)
}

// checkExternalCAs refuses external authorities that nobody could ask for a certificate. Those that were in before
// stay. As in Docker, an authority may be another one than the swarm's: it is asked once the swarm has changed to it.
func checkExternalCAs(list, before []*swarm.ExternalCA) error {
	for _, e := range list {
		if slices.ContainsFunc(before, func(b *swarm.ExternalCA) bool { return reflect.DeepEqual(b, e) }) {
			continue
		}
		at, err := url.Parse(e.URL)
		switch {
		case e.Protocol != swarm.ExternalCAProtocolCFSSL:
			return api.Errorf(api.Invalid, "unsupported protocol %q for external CA %s: use %q",
				e.Protocol, e.URL, swarm.ExternalCAProtocolCFSSL)
		case err != nil || at.Scheme != "https" || at.Host == "":
			return api.Errorf(api.Invalid,
				"external CA %q: use an https URL such as https://ca.example.com/api/v1/cfssl/sign", e.URL)
		case len(e.Options) > 0:
			return api.Errorf(api.Invalid, "external CA %s: options are not supported: remove them", e.URL)
		}
		if strings.TrimSpace(e.CACert) == "" {
			continue
		}
		if _, err := ca.ParseAuthority([]byte(e.CACert)); err != nil {
			return api.Errorf(api.Invalid, "external CA %s: %w", e.URL, err)
		}
	}
	return nil
}

// withCACerts returns the external authorities with a certificate each, before the swarm changes from the authority
// former to next. Without one, an entry would follow the swarm to an authority whose key it does not have. Those that
// were there before belong to the former authority, new ones to the next. The certificates are PEM.
func withCACerts(list, before []*swarm.ExternalCA, former, next []byte) (out []*swarm.ExternalCA) {
	for _, e := range list {
		bound := *e
		if strings.TrimSpace(e.CACert) == "" {
			bound.CACert = string(next)
			if slices.ContainsFunc(before, func(b *swarm.ExternalCA) bool { return reflect.DeepEqual(b, e) }) {
				bound.CACert = string(former)
			}
		}
		out = append(out, &bound)
	}
	return out
}

// maxFormerCAs bounds the authorities of changes that were given up, which nodes still trust.
const maxFormerCAs = 4

// rotateCA starts to change the cluster's certificate authority to root. It gives up a change that is under way,
// since the authority of that change may be unable to issue certificates.
func rotateCA(v *store.View, c *api.Cluster, root *ca.Root, now time.Time) error {
	if err := requireVersion(v, api.Requirement{Feature: "rotating the CA", Since: 2}); err != nil {
		return err
	}
	if bytes.Count(c.CARotation.Former, []byte("-----BEGIN")) >= maxFormerCAs {
		return api.Errorf(api.Unavailable, "%d CA rotations are unfinished and waiting for %s: start those nodes, or "+
			"remove them with `docker node rm --force`",
			maxFormerCAs, strings.Join(rotation.PendingAuthority(c, v.Nodes()), ", "))
	}
	next := api.CARotation{Phase: api.CATrust, Since: now, Cert: root.CertPEM(), Former: c.CARotation.Former}
	next.JoinTokens = swarm.JoinTokens{
		Worker: ca.NewToken(root.Cert).Reveal(), Manager: ca.NewToken(root.Cert).Reveal()}
	if root.HasKey() {
		var err error
		if next.Key, err = root.KeyPEM(); err != nil {
			return err
		}
	}
	c.CARotation, c.TLSInfo, c.RootRotationInProgress = next, root.TLSInfo(), true
	return nil
}
