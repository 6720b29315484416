package certs

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
)

// signed returns a certificate from the issuer, which names the URL of its own certificate if public is set.
func signed(t *testing.T, issuer api.KeyPair, name string, lifetime time.Duration, public bool) api.KeyPair {
	signer, err := parseKey(issuer.Key)
	if err != nil {
		t.Fatal(err)
	}
	key, keyPEM := newKey()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{host},
		NotAfter: noon.Add(lifetime), BasicConstraintsValid: true, IsCA: name != host}
	if public {
		template.IssuingCertificateURL = []string{"http://ca.invalid/issuer.der"}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parseCertificates(issuer.Chain)[0], key.Public(), signer)
	if err != nil {
		t.Fatal(err)
	}
	return api.KeyPair{Chain: encodeChain(der), Key: keyPEM}
}

// Whatever joins the files, the result has all certificates.
func TestConcatenatedFilesLoseNoCertificate(t *testing.T) {
	const parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
	root := newInternalCA(noon, "test", 0)
	leaf := signed(t, root, host, day, false)
	a, b, key := bytes.TrimSpace(leaf.Chain), bytes.TrimSpace(root.Chain), bytes.TrimSpace(leaf.Key)
	withParameters := slices.Concat([]byte(parameters), key)
	for _, files := range [][][]byte{{a, b, key}, {a, b, withParameters}, {withParameters, a, b}, {a, key, b}} {
		for _, joint := range []string{"", " ", "\n", "\r\n", "\r", "\ufeff", "\n\ufeff", "Bag Attributes\n", "\n\n"} {
			data := bytes.Join(files, []byte(joint))
			got, _, err := ReadSecret(noon, "secret:cert", newSecret("cert", data), host)
			if err != nil || !bytes.Equal(got.Chain, slices.Concat(leaf.Chain, root.Chain)) {
				t.Errorf("joined by %q: got %v and %d certificates", joint, err, len(parseCertificates(got.Chain)))
			}
		}
	}
	lines := slices.Collect(bytes.Lines(root.Chain))
	for i := range lines {
		data := slices.Concat(leaf.Chain, slices.Concat(lines[:i]...), slices.Concat(lines[i+1:]...), leaf.Key)
		_, _, err := ReadSecret(noon, "secret:cert", newSecret("cert", data), host)
		if err == nil || !strings.Contains(err.Error(), "only 1 of 2 certificates") {
			t.Errorf("without line %d of the second certificate: got %v", i+1, err)
		}
	}
}

func TestChainWarning(t *testing.T) {
	root := newInternalCA(noon, "test", 0)
	private, public := signed(t, root, "private", day, false), signed(t, root, "public", day, true)
	expired := signed(t, root, "old", -day, false)
	chain := func(issuer api.KeyPair, others ...api.KeyPair) []byte {
		text := signed(t, issuer, host, day, false).Chain
		for _, other := range others {
			text = append(text, other.Chain...)
		}
		return text
	}
	for name, c := range map[string]struct {
		chain []byte
		want  string
	}{
		"self-signed":          {rsaPair(t), ""},
		"private CA":           {chain(private, private), ""},
		"with the root first":  {chain(public, root, public), ""},
		"only the leaf":        {chain(private), `add the certificate of "CN=private"`},
		"wrong intermediate":   {chain(private, public, root), `add the certificate of "CN=private"`},
		"one of two":           {chain(public, public), `add the certificate of "CN=Shoal internal CA test"`},
		"expired intermediate": {chain(expired, expired), `"CN=old" in the chain expired`},
	} {
		if got := ChainWarning(noon, c.chain); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// The previous release stored the chain without the intermediate certificate, and its managers know no warnings.
func TestUpgradeRepairsTheChain(t *testing.T) {
	w, root := newWorld(t), newInternalCA(noon, "test", 0)
	leaf := signed(t, root, host, day, false)
	w.putSecret("shop_cert", slices.Concat(leaf.Chain, root.Chain, leaf.Key))
	w.deploy("shop", "secret:cert")
	w.settle(noon)
	w.edit(func(c *api.Certificate) { c.Chain = leaf.Chain })
	w.settle(noon)
	if len(parseCertificates(w.cert().Chain)) != 2 {
		t.Error("the chain is still incomplete")
	}
	w.putSecret("shop_cert", joined(leaf))
	for _, version := range []int{api.HTTPVersion, api.KeyRotationVersion} {
		next := *w.store.View().Cluster()
		next.ClusterVersion.Managers = version
		w.commit(api.Update(&next))
		w.settle(noon)
		if (w.cert().Warning != "") != (version == api.KeyRotationVersion) {
			t.Errorf("the warning in version %d is %q", version, w.cert().Warning)
		}
	}
}
