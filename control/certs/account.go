package certs

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/mail"
	"net/url"
	"strconv"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal/control/api"
	"shoal/internal/input"
)

const (
	// requestTimeout limits one request to the ACME server, and setupTimeout the registration of an account.
	requestTimeout = 30 * time.Second
	setupTimeout   = 15 * time.Second
	// responseBytesMax limits a response of the ACME server, and directoryCABytesMax the roots that verify it.
	responseBytesMax    = 1 << 20
	directoryCABytesMax = 64 << 10
	// retryAfterMax limits how long a Retry-After header can block a name. Let's Encrypt's longest limit is a week.
	retryAfterMax = 8 * 24 * time.Hour
)

// session is a connection to the ACME server with the cluster's account.
type session struct {
	client    *acme.Client
	account   acme.Account
	transport *http.Transport
	// retryAfter is set once the server has rejected a request because of a rate limit.
	retryAfter time.Time
	// status is the HTTP status of the last response.
	status int
}

// open prepares the session. The caller closes the transport's idle connections afterwards.
func (s *session) open(a api.ACMEAccount) error {
	s.transport = &http.Transport{Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true}
	if len(a.DirectoryCA) > 0 {
		s.transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
		if !s.transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(a.DirectoryCA) {
			return api.Errorf(api.Invalid, "--directory-ca contains no certificate: use a file in PEM format")
		}
	}
	key, err := parseKey(a.Key)
	s.account = acme.Account{Location: a.URL, PrivateKey: key}
	s.client = &acme.Client{
		Directory: a.Directory, UserAgent: "shoal", HTTPClient: &http.Client{Transport: s, Timeout: requestTimeout},
	}
	return err
}

// RoundTrip implements http.RoundTripper. It records Retry-After, which the ACME library does not return.
func (s *session) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := s.transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	response.Body = http.MaxBytesReader(nil, response.Body, responseBytesMax)
	header := response.Header.Get("Retry-After")
	s.status = response.StatusCode
	if s.status == http.StatusTooManyRequests || s.status == http.StatusServiceUnavailable && header != "" {
		s.retryAfter = parseRetryAfter(time.Now().UTC(), header)
	}
	return response, nil
}

// parseRetryAfter returns the time in a Retry-After header, or an hour from now if the header is missing.
func parseRetryAfter(now time.Time, header string) time.Time {
	delay := time.Hour
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		delay = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header); err == nil {
		delay = at.Sub(now)
	}
	return now.Add(min(max(delay, time.Second), retryAfterMax))
}

// SetUpAccount registers or updates the ACME account as the request says. It returns the account unchanged if the
// request has no ACME option.
func SetUpAccount(ctx context.Context, old api.ACMEAccount, setup api.HTTPSetup) (api.ACMEAccount, error) {
	if setup.Email == nil && setup.Directory == nil && setup.DirectoryCA == nil && !setup.AcceptTerms &&
		setup.EABKeyID+setup.EABKey == "" {
		return old, nil
	}
	next, err := changedAccount(old, setup)
	if err != nil {
		return old, err
	}
	var s session
	if err := s.open(next); err != nil {
		return old, err
	}
	defer s.transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if next.URL, err = s.register(ctx, next, setup); err != nil {
		return old, api.Errorf(api.Invalid, "failed to set up the ACME account at %s: %s", next.Directory, explain(err))
	}
	next.Thumbprint, err = s.account.Thumbprint()
	return next, err
}

// changedAccount validates the request and applies it. The result has no URL if the account must be registered.
func changedAccount(old api.ACMEAccount, setup api.HTTPSetup) (api.ACMEAccount, error) {
	next := old
	next.Email = *cmp.Or(setup.Email, &old.Email)
	next.Directory = cmp.Or(*cmp.Or(setup.Directory, &old.Directory), api.LetsEncrypt)
	if next.Directory != old.Directory {
		next.URL, next.DirectoryCA = "", nil
	}
	if setup.AcceptTerms { // a server that lost its accounts needs a new registration
		next.URL = ""
	}
	if setup.DirectoryCA != nil {
		next.DirectoryCA = input.PEM([]byte(*setup.DirectoryCA))
	}
	if len(next.Key) == 0 {
		_, next.Key = newKey()
	}
	directory, urlErr := url.Parse(next.Directory)
	address, mailErr := mail.ParseAddress(next.Email)
	switch {
	case urlErr != nil || directory.Scheme != "https" || directory.Host == "" || directory.User != nil:
		return old, api.Errorf(api.Invalid, "invalid --directory: use an HTTPS URL without credentials, such as %s",
			api.LetsEncrypt)
	case mailErr != nil || address.Address != next.Email:
		return old, api.Errorf(api.Invalid, "the ACME account needs a contact address: use --email you@example.com")
	case len(next.DirectoryCA) > directoryCABytesMax:
		return old, api.Errorf(api.Invalid, "--directory-ca is larger than %d KiB: include only the CA's root",
			directoryCABytesMax>>10)
	case (setup.EABKeyID == "") != (setup.EABKey == ""):
		return old, api.Errorf(api.Invalid, "external account binding requires both --eab-key-id and --eab-key-file")
	case !setup.AcceptTerms && (next.URL == "" || setup.EABKeyID != ""):
		return old, api.Errorf(api.Invalid, "creating an account at %s requires accepting that CA's terms of "+
			"service: add --accept-terms", next.Directory)
	}
	return next, nil
}

// register creates the account if it has no URL, sets its contact address, and returns its URL.
func (s *session) register(ctx context.Context, a api.ACMEAccount, setup api.HTTPSetup) (string, error) {
	contact := []string{"mailto:" + a.Email}
	if a.URL == "" {
		request := acme.Account{PrivateKey: s.account.PrivateKey, Contact: contact, TermsOfServiceAgreed: true}
		if setup.EABKeyID != "" {
			binding := acme.EAB{KeyID: setup.EABKeyID, MACKey: input.Key(setup.EABKey)}
			if err := request.SetExternalAccountBinding(ctx, s.client, binding); err != nil {
				return "", err
			}
		}
		created, err := s.client.NewAccount(ctx, request)
		if err != nil {
			return "", err
		}
		if created.Location == "" {
			return "", errors.New("the server returned no account URL: check that --directory is an ACME directory")
		}
		// The server returns an existing account of the same key unchanged. Some servers store no contact.
		if len(created.Contact) == 0 || created.Contact[0] == contact[0] {
			return created.Location, nil
		}
		a.URL = created.Location
	}
	_, err := s.client.UpdateAccount(ctx,
		acme.Account{PrivateKey: s.account.PrivateKey, Location: a.URL, Contact: contact})
	return a.URL, err
}
