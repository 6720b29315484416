package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"regexp"
	"slices"
	"time"

	"shoal/control/api/validate"
)

var boundary = regexp.MustCompile(`\n?(-----(?:BEGIN|END) [A-Z0-9 ]+-----)\n?`)

// separateBlocks puts each PEM boundary on its own line. Concatenating a file without a final newline joins its last
// line with the start of the next file, and encoding/pem silently skips such blocks.
func separateBlocks(text []byte) []byte { return boundary.ReplaceAll(text, []byte("\n$1\n")) }

// parseCertificates returns the certificates in PEM text that can be parsed.
func parseCertificates(text []byte) (certificates []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			certificates = append(certificates, certificate)
		}
	}
	return certificates
}

// checkCertificateBlocks rejects text with a certificate that the proxy would omit, or that clients could not parse.
func checkCertificateBlocks(text []byte) error {
	want := max(bytes.Count(text, []byte("BEGIN CERTIFICATE-")), bytes.Count(text, []byte("END CERTIFICATE-")))
	if got := len(parseCertificates(text)); got < want {
		return fmt.Errorf("only %d of %d certificates can be read: copy the damaged certificate again, including its "+
			"BEGIN and END lines", got, want)
	}
	return nil
}

// ChainWarning returns why clients may reject a PEM chain, or "". It is not an error, because clients may trust a root
// that the manager does not know.
func ChainWarning(now time.Time, chain []byte) string {
	unused := parseCertificates(chain)
	if len(unused) == 0 {
		return ""
	}
	leaf, options := unused[0], x509.VerifyOptions{CurrentTime: now, Intermediates: x509.NewCertPool()}
	options.Intermediates.AppendCertsFromPEM(chain)
	if _, err := leaf.Verify(options); err == nil || now.After(leaf.NotAfter) { // an expiry has its own message
		return ""
	}
	last, unused := leaf, unused[1:]
	for !bytes.Equal(last.RawIssuer, last.RawSubject) {
		i := slices.IndexFunc(unused, func(c *x509.Certificate) bool { return last.CheckSignatureFrom(c) == nil })
		switch {
		case i >= 0 && now.After(unused[i].NotAfter):
			return validate.SanitizeMessage(fmt.Sprintf("the certificate of %.100q in the chain expired on %s: get "+
				"the current chain from your CA", unused[i].Subject, unused[i].NotAfter.Format(time.DateOnly)))
		case i >= 0:
			last = unused[i]
			unused = slices.Delete(unused, i, i+1)
		case last != leaf && len(last.IssuingCertificateURL) == 0: // the usual chain of a private CA, without its root
			return ""
		default:
			return validate.SanitizeMessage(fmt.Sprintf("the certificate chain is incomplete, so clients may reject "+
				"it: add the certificate of %.100q to the secret", last.Issuer))
		}
	}
	return ""
}
