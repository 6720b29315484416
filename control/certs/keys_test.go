package certs

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
)

// issue returns a certificate that is valid for 90 days from noon.
func issue(t *testing.T, name string) api.KeyPair {
	pair, _, err := issueInternal(noon, newInternalCA(noon, "test", 0), name)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

func joined(pair api.KeyPair) []byte { return slices.Concat(pair.Chain, pair.Key) }

func rsaPair(t *testing.T) []byte {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{DNSNames: []string{"*.example.com"}, NotAfter: noon.Add(day)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return append(encodeChain(der),
		pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})...)
}

// showsKey reports whether the text contains a line of a PEM key that differs between keys.
func showsKey(text string, key []byte) bool {
	return strings.Contains(text, strings.Split(string(key), "\n")[2])
}

func TestReadSecret(t *testing.T) {
	pair, root := issue(t, host), newInternalCA(noon, "test", 0)
	crlf := bytes.ReplaceAll(joined(pair), []byte("\n"), []byte("\r\n"))
	for name, c := range map[string]struct {
		data    []byte
		age     time.Duration
		failure string
	}{
		"chain and key":     {data: slices.Concat(pair.Chain, root.Chain, pair.Key)},
		"key before chain":  {data: slices.Concat(pair.Key, pair.Chain)},
		"BOM and CRLF":      {data: append([]byte("\ufeff"), crlf...)},
		"text around":       {data: slices.Concat([]byte("Bag Attributes\n"), joined(pair), []byte("end"))},
		"RSA with wildcard": {data: rsaPair(t)},
		"expired":           {data: joined(pair), age: 91 * day, failure: "expired on 2026-04-01"},
		"wrong name":        {data: joined(issue(t, "a.example")), failure: "its DNS names are [a.example]"},
		"only the key":      {data: pair.Key, failure: "provide the certificate"},
		"only the chain":    {data: pair.Chain, failure: "private key is missing"},
		"wrong key":         {data: slices.Concat(root.Chain, pair.Key), failure: "does not match"},
		"empty":             {failure: "PEM format"},
		"too large":         {data: bytes.Repeat(joined(pair), 100), failure: "larger than 32 KiB"},
	} {
		got, _, err := ReadSecret(noon.Add(c.age), "secret:cert", newSecret("cert", c.data), host)
		if c.failure != "" {
			if err == nil || !strings.Contains(err.Error(), c.failure) || showsKey(err.Error(), pair.Key) {
				t.Errorf("%s: got %v, want %q", name, err, c.failure)
			}
			continue
		}
		if _, loadErr := tls.X509KeyPair(got.Chain, got.Key); err != nil || loadErr != nil {
			t.Errorf("%s: %v, %v", name, err, loadErr)
		}
		const begin = "BEGIN CERTIFICATE"
		if bytes.Contains(got.Chain, []byte("KEY--")) ||
			bytes.Count(got.Chain, []byte(begin)) != bytes.Count(c.data, []byte(begin)) {
			t.Errorf("%s: the chain is\n%s", name, got.Chain)
		}
	}
}
