package ca

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	externalTimeout = 10 * time.Second
	// externalAnswerMax bounds an answer, in bytes: it holds one certificate.
	externalAnswerMax = 1 << 20
)

// External is a certificate authority outside the cluster, which keeps the key to itself. Its API is CFSSL's: POST
// /api/v1/cfssl/sign, https://github.com/cloudflare/cfssl/blob/master/doc/api/endpoint_sign.txt.
type External struct {
	// URL is the https URL of the route that signs. Without a path, it is CFSSL's.
	URL string
	// Cert is the authority's certificate, which nodes trust.
	Cert *x509.Certificate
	// Source holds the credentials that this manager shows to the authority.
	Source *Source
}

// signRequest and its parts have the form of CFSSL's JSON.
type signRequest struct {
	Request string      `json:"certificate_request"`
	Subject signSubject `json:"subject"`
}

type signSubject struct {
	CN    string     `json:"CN"`
	Names []signName `json:"names"`
}

type signName struct {
	O  string `json:"O"`
	OU string `json:"OU"`
}

type signAnswer struct {
	Success bool `json:"success"`
	Result  struct {
		Certificate string `json:"certificate"`
	} `json:"result"`
	Errors []struct {
		Message string `json:"message"`
	} `json:"errors"`
}

// signPath is CFSSL's route for signing, for URLs without a path.
const signPath = "/api/v1/cfssl/sign"

// SignsFor reports whether an external authority of a swarm's spec issues certificates of the root certificate, PEM.
// One without a certificate does so for the authority that the swarm has.
func SignsFor(e *swarm.ExternalCA, rootPEM []byte) bool {
	if strings.TrimSpace(e.CACert) == "" {
		return true
	}
	theirs, err := ParseAuthority([]byte(e.CACert))
	if err != nil {
		return false
	}
	root, err := ParseAuthority(rootPEM)
	return err == nil && theirs.Equal(root)
}

// Issue asks the authority to certify the public key of a request for the identity, and checks that it did. The
// authority decides how long the certificate is valid, but less than 2*MinLifetime is refused.
func (e *External) Issue(ctx context.Context, csrPEM []byte, id Identity) ([]byte, error) {
	key, err := requestedKey(csrPEM)
	if err != nil {
		return nil, fmt.Errorf("invalid certificate request for node %s: %w", id.NodeID, err)
	}
	ou, err := unit(id.Role)
	if err != nil {
		return nil, err
	}
	text, err := e.ask(ctx,
		signRequest{string(csrPEM), signSubject{CN: id.NodeID, Names: []signName{{O: id.ClusterID, OU: ou}}}})
	if err != nil {
		return nil, fmt.Errorf("request the certificate of node %s from %s: %w", id.NodeID, e.URL, e.explain(err))
	}
	leaf, err := parseOne(text)
	if err != nil {
		return nil, fmt.Errorf("parse the certificate of node %s from %s: %w", id.NodeID, e.URL, err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(e.Cert)
	got, _, err := verifyChain([]*x509.Certificate{leaf}, roots)
	if err == nil && (got != id || !key.Equal(leaf.PublicKey)) {
		err = fmt.Errorf("the certificate is for %s %s of cluster %s, or for another key",
			got.Role, got.NodeID, got.ClusterID)
	}
	if err == nil {
		err = checkIssuer(e.Cert, leaf)
	}
	if life := leaf.NotAfter.Sub(leaf.NotBefore); err == nil && life < 2*MinLifetime {
		err = fmt.Errorf("the certificate is valid for %s, but the minimum is %s", life, 2*MinLifetime)
	}
	if err != nil {
		return nil, fmt.Errorf("%s returned an unusable certificate for node %s: %w", e.URL, id.NodeID, e.explain(err))
	}
	return encodeCert(leaf.Raw), nil
}

// explain adds to an error what to do if the server belongs to another authority than the swarm.
func (e *External) explain(err error) error {
	if _, other := errors.AsType[x509.UnknownAuthorityError](err); !other {
		return err
	}
	return fmt.Errorf("%w: the external CA uses a different root than the swarm: switch to that root with `docker "+
		"swarm ca --rotate --ca-cert FILE --external-ca protocol=cfssl,url=%s`", err, e.URL)
}

// Try asks the authority for a certificate of the node whose credentials it shows. Nobody uses that certificate.
func (e *External) Try(ctx context.Context) error {
	csr, _, err := NewRequest()
	if err == nil {
		_, err = e.Issue(ctx, csr, e.Source.Current().Identity)
	}
	return err
}

func (e *External) ask(ctx context.Context, in signRequest) ([]byte, error) {
	body, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, externalTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.URL, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if strings.Trim(req.URL.Path, "/") == "" {
		req.URL.Path = signPath
	}
	req.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{TLSClientConfig: e.tls(), DisableKeepAlives: true}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	raw, err := io.ReadAll(io.LimitReader(res.Body, externalAnswerMax))
	if err != nil {
		return nil, err
	}
	var out signAnswer
	if err := json.Unmarshal(raw, &out); err != nil {
		return nil, fmt.Errorf("invalid CFSSL response (status %s): %w", res.Status, err)
	}
	switch {
	case len(out.Errors) > 0:
		return nil, errors.New(out.Errors[0].Message)
	case !out.Success || out.Result.Certificate == "":
		return nil, fmt.Errorf("the response contains no certificate (status %s)", res.Status)
	}
	return []byte(out.Result.Certificate), nil
}

// tls returns the configuration for connections to the authority. Its server must have a certificate of the authority
// itself, or one that this machine trusts.
func (e *External) tls() *tls.Config {
	roots, err := x509.SystemCertPool()
	if err != nil { // this machine has no trusted roots
		roots = x509.NewCertPool()
	}
	roots.AddCert(e.Cert)
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		RootCAs:    roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return e.Source.Current().certificate(), nil
		},
	}
}
