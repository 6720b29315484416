package ca

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"time"

	"shoal/control/api"
)

// userCertificateMax bounds a user's certificate, in bytes. One for an RSA key of 8192 bits has less than 3000.
const userCertificateMax = 4096

// userIssuer is the issuer that every user's certificate names, although its own key signs it. Clients show only
// certificates of an issuer that the server asks for.
var userIssuer = pkix.Name{CommonName: "shoal-user"}

// WithUserIssuer returns the tls.Config.ClientCAs of a server that asks for certificates of the authority and for those
// of users. The server must verify them in another way.
func WithUserIssuer(authority *x509.CertPool) *x509.CertPool {
	name, err := asn1.Marshal(userIssuer.ToRDNSequence())
	if err != nil {
		panic("ca: marshal the issuer name of user certificates: " + err.Error())
	}
	asked := authority.Clone()
	asked.AddCert(&x509.Certificate{Raw: name, RawSubject: name})
	return asked
}

// NewUserCertificate makes a key and a self-signed certificate for a client of the API, both PEM, and returns the
// certificate as DER too. No authority signs it, so that nothing can take it for a node's.
func NewUserCertificate(name string, now, expires time.Time) (der, certPEM, keyPEM []byte, err error) {
	key, err := newKey()
	if err != nil {
		return nil, nil, nil, err
	}
	template := &x509.Certificate{
		SerialNumber: serial(), Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-backdate), NotAfter: expires,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	issuer := &x509.Certificate{Subject: userIssuer}
	if der, err = x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), key); err != nil {
		return nil, nil, nil, fmt.Errorf("sign certificate of user %s: %w", name, err)
	}
	keyPEM, err = encodeKey(key)
	return der, encodeCert(der), keyPEM, err
}

// CheckUserCertificate returns an api.Invalid error unless a user may have the certificate, which is DER. One that an
// authority has signed, or that is an authority, may open the API without any user, and so without a role.
func CheckUserCertificate(der []byte) error {
	if len(der) > userCertificateMax {
		return api.Errorf(api.Invalid, "a user certificate can be at most %d bytes long, got %d",
			userCertificateMax, len(der))
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return api.Errorf(api.Invalid, "invalid user certificate: %w", err)
	}
	if cert.IsCA || cert.Issuer.String() != userIssuer.String() ||
		cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) != nil {
		return api.Errorf(api.Invalid, "a user certificate must be signed with its own key, have the issuer %s, and "+
			"not be a CA: generate it with netctl user create", userIssuer)
	}
	return nil
}
