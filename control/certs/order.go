package certs

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal/control/api"
	"shoal/internal/wait"
)

const (
	// refreshMin and refreshMax bound the interval between two requests for renewal information (RFC 9773).
	refreshMin, refreshMax = time.Minute, 6 * time.Hour
	// renewalGap is the least time from issuing a certificate to renewing it, whatever the CA or the clock says.
	renewalGap = time.Minute
)

var orderPolls = wait.Backoff{Min: 250 * time.Millisecond, Max: 5 * time.Second}

// job is one attempt to order a certificate or to refresh its renewal time.
type job struct {
	*Issuer
	session
	settings api.HTTPSettings
	// cert is the certificate as it was stored when the job began.
	cert *api.Certificate
	// quiet is set while a failed reachability check is not reported yet.
	quiet bool
}

// rejectedError means that the order cannot succeed any more. It counts against the name's failures.
type rejectedError struct{ error }

func (e rejectedError) Unwrap() error { return e.error }

func (j *job) run(ctx context.Context) error {
	if err := j.open(j.settings.ACME); err != nil {
		return err
	}
	defer j.transport.CloseIdleConnections()
	if !needsOrder(time.Now(), j.cert, j.client.Directory) {
		return j.refreshRenewalTime(ctx)
	}
	err := j.order(ctx)
	if problem, is := errors.AsType[acme.Problem](err); is && problem.Status < http.StatusInternalServerError &&
		problem.Type != acme.ProblemTypeBadNonce {
		return rejectedError{err}
	}
	return err
}

// order continues the stored order, or places a new order. The order and its key are stored before the CA can issue
// anything, so a name gets one certificate however often the leader changes.
func (j *job) order(ctx context.Context) (err error) {
	open := j.cert.Order
	if open.Directory != j.client.Directory {
		if open, err = j.place(ctx); err != nil {
			return err
		}
	}
	for range orderPolls.Attempts(ctx) {
		order, err := j.client.GetOrder(ctx, j.account, acme.Order{Location: open.URL})
		if err == nil && order.Status == acme.StatusPending {
			if err = j.authorize(ctx, order); err == nil {
				order, err = j.client.GetOrder(ctx, j.account, order)
			}
		}
		if err == nil && order.Status == acme.StatusReady {
			order, err = j.finalize(ctx, order, open.Key)
		}
		switch {
		case err != nil && j.status == http.StatusNotFound: // the response may lack a problem document
			return rejectedError{err}
		case err != nil:
			return err
		case order.Status == acme.StatusValid:
			return j.download(ctx, order, open.Key)
		case order.Status == acme.StatusInvalid:
			return rejectedError{j.whyInvalid(ctx, order)}
		}
	}
	return fmt.Errorf("the CA did not complete the order: %w", ctx.Err())
}

func (j *job) place(ctx context.Context) (api.Order, error) {
	renewal := j.cert.Issuer == j.client.Directory
	if !renewal && !j.cert.RenewNow { // split-horizon DNS can mislead the check, so it never blocks a renewal
		if err := j.cfg.Check(ctx, j.settings, j.cert.Name); err != nil {
			return api.Order{}, unreachableError{err}
		}
	}
	if !j.orders.Allow() {
		return api.Order{}, fmt.Errorf("waiting to stay within the CA's limit of %d orders in three hours", ordersBurst)
	}
	request := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: j.cert.Name}}}
	if leaf, err := j.leaf(); err == nil && renewal && !j.cert.RefreshAt.IsZero() {
		request.Replaces, _ = acme.ARIUniqueIdentifier(leaf) // without it, the order is an ordinary one
	}
	order, err := j.client.NewOrder(ctx, j.account, request)
	if errors.As(err, new(acme.Problem)) && request.Replaces != "" && j.retryAfter.IsZero() {
		request.Replaces = "" // an order that a previous leader could not store has replaced the certificate
		order, err = j.client.NewOrder(ctx, j.account, request)
	}
	if err != nil {
		return api.Order{}, err
	}
	open := api.Order{Directory: j.client.Directory, URL: order.Location}
	_, open.Key = newKey()
	return open, j.update(ctx, func(c *api.Certificate) { c.Order = open })
}

func (j *job) leaf() (*x509.Certificate, error) {
	_, leaf, err := parsePair(j.cert.Chain, j.cert.Key)
	return leaf, err
}

// authorize starts the HTTP-01 challenges and waits for their results. Every proxy can already answer them.
func (j *job) authorize(ctx context.Context, order acme.Order) error {
	for _, url := range order.Authorizations {
		authorization, err := j.client.GetAuthorization(ctx, j.account, url)
		if err != nil {
			return err
		}
		if authorization.Status != acme.StatusPending {
			continue
		}
		i := slices.IndexFunc(authorization.Challenges,
			func(c acme.Challenge) bool { return c.Type == acme.ChallengeTypeHTTP01 })
		if i < 0 {
			return rejectedError{errors.New("the CA does not offer the HTTP-01 challenge: use another CA")}
		}
		if challenge := authorization.Challenges[i]; challenge.Status == acme.StatusPending {
			// The request fails if a previous leader has just started the same challenge.
			_, err := j.client.InitiateChallenge(ctx, j.account, challenge)
			if problem, _ := errors.AsType[acme.Problem](err); err != nil && problem.Type != acme.ProblemTypeMalformed {
				return err
			}
		}
		if _, err := j.client.PollAuthorization(ctx, j.account, authorization); err != nil {
			return err
		}
	}
	return nil
}

// whyInvalid returns the most specific reason for an invalid order.
func (j *job) whyInvalid(ctx context.Context, order acme.Order) error {
	for _, url := range order.Authorizations {
		authorization, _ := j.client.GetAuthorization(ctx, j.account, url) // the order's own error remains
		for _, challenge := range authorization.Challenges {
			if challenge.Error != nil {
				return *challenge.Error
			}
		}
	}
	if order.Error != nil {
		return *order.Error
	}
	return errors.New("the order expired or was canceled")
}

func (j *job) finalize(ctx context.Context, order acme.Order, keyPEM []byte) (acme.Order, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return order, rejectedError{err}
	}
	request := &x509.CertificateRequest{DNSNames: []string{j.cert.Name}}
	csr, err := x509.CreateCertificateRequest(rand.Reader, request, key)
	if err != nil {
		return order, fmt.Errorf("create the certificate request: %w", err)
	}
	finalized, err := j.client.FinalizeOrder(ctx, j.account, order, csr)
	if err == nil {
		return finalized, nil
	}
	// The CA may have accepted the request of a previous leader, or an earlier attempt of this request.
	current, getErr := j.client.GetOrder(ctx, j.account, order)
	if getErr == nil && current.Status != acme.StatusReady {
		return current, nil
	}
	return order, err
}

func (j *job) download(ctx context.Context, order acme.Order, keyPEM []byte) error {
	chains, err := j.client.GetCertificateChain(ctx, j.account, order.Certificate)
	if err != nil {
		return err
	}
	if len(chains) == 0 {
		return errors.New("the CA returned no certificate")
	}
	pair, leaf, err := parsePair(chains[0].ChainPEM, keyPEM, j.cert.Name)
	if err != nil {
		return rejectedError{fmt.Errorf("the CA returned an unusable certificate: %w", err)}
	}
	err = j.update(ctx, func(c *api.Certificate) {
		install(c, j.client.Directory, pair, leaf)
		clearLimits(c)
		if info := chains[0].RenewalInfo; info != nil {
			schedule(c, *info)
		}
		c.RenewAt = later(c.RenewAt, time.Now().UTC().Add(min(renewalGap, leaf.NotAfter.Sub(leaf.NotBefore)/2)))
	})
	if err == nil {
		j.cfg.Logger.Info("obtained a certificate", "name", j.cert.Name, "expires", leaf.NotAfter)
	}
	return err
}

// refreshRenewalTime asks the CA when to renew. A CA moves that time forward before it revokes a certificate.
func (j *job) refreshRenewalTime(ctx context.Context) error {
	leaf, err := j.leaf()
	if err != nil {
		return err
	}
	info, err := j.client.GetRenewalInfo(ctx, leaf)
	if err != nil && ctx.Err() == nil {
		j.cfg.Logger.Warn("failed to get a certificate's renewal time from the CA", "name", j.cert.Name, "error", err)
	}
	return j.update(ctx, func(c *api.Certificate) { schedule(c, info) })
}

// schedule applies renewal information, which may be empty. The renewal never starts later than in the last sixth of
// the lifetime, where `netctl status` warns.
func schedule(c *api.Certificate, info acme.RenewalInfo) {
	now, interval := time.Now().UTC(), refreshMax
	if info.RetryAfter != nil {
		interval = min(max(info.RetryAfter.Sub(now), refreshMin), refreshMax)
	}
	c.RefreshAt = now.Add(interval)
	window := info.SuggestedWindow
	if !info.HasWindow() || !c.RenewAt.Before(window.Start) && !c.RenewAt.After(window.End) {
		return
	}
	c.RenewAt = info.SelectedTime
	if latest := c.NotAfter.Add(-c.NotAfter.Sub(c.NotBefore) / 5); c.RenewAt.After(latest) {
		c.RenewAt = latest
	}
}

// problemAdvice contains the fix for the errors of RFC 8555 that users can cause.
var problemAdvice = map[string]string{
	acme.ProblemTypeDNS:                     "create a public A or AAAA record that points to a node",
	acme.ProblemTypeConnection:              "allow port 80 from the internet to every address in the DNS records",
	acme.ProblemTypeUnauthorized:            "check that all A and AAAA records of the name point to this cluster",
	acme.ProblemTypeIncorrectResponse:       "check that all A and AAAA records of the name point to this cluster",
	acme.ProblemTypeCAA:                     "allow this CA in the domain's CAA records",
	acme.ProblemTypeRejectedIdentifier:      "use a name in a public domain, or the label shoal.http.tls=internal",
	acme.ProblemTypeRateLimited:             "Shoal tries again when the CA allows it",
	acme.ProblemTypeAccountDoesNotExist:     "register again with `netctl http setup --accept-terms`",
	acme.ProblemTypeExternalAccountRequired: "add --eab-key-id and --eab-key-file",
}

// explain returns an error's text for users. The text stays the same while the cause does, because it is stored.
func explain(err error) string {
	if problem, is := errors.AsType[acme.Problem](err); is {
		text := fmt.Sprintf("the CA reports: %.500s", problem.Detail)
		if advice := problemAdvice[problem.Type]; advice != "" {
			text += ": " + advice
		}
		return text
	}
	if errors.As(err, new(unreachableError)) {
		return err.Error()
	}
	if untrusted, is := errors.AsType[*tls.CertificateVerificationError](err); is {
		return fmt.Sprintf("cannot verify the ACME server: %v: pass its root with `netctl http setup --directory-ca`",
			untrusted.Err)
	}
	if failed, is := errors.AsType[*net.OpError](err); is {
		return "cannot reach the ACME server: " + networkCause(failed)
	}
	return err.Error()
}
