package certs

import (
	"bytes"
	"context"
	"crypto"
	"errors"
	"net/http"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// RequestKeyChange returns the account with a request to replace its key, or to repeat a replacement that has failed.
// The thumbprint changes immediately, because a thief could use the previous key to pass challenges at every CA.
func RequestKeyChange(a api.ACMEAccount) (_ api.ACMEAccount, err error) {
	if a.URL == "" {
		return a, api.Errorf(api.NotFound, "the cluster has no ACME account, so it has no key to replace")
	}
	if len(a.NextKey) == 0 {
		var next acme.Account
		next.PrivateKey, a.NextKey = newKey()
		a.Thumbprint, err = next.Thumbprint()
	}
	a.KeyChange = ""
	return a, err
}

// changeKey is the job that completes a requested key change, and stores its result.
func (i *Issuer) changeKey(ctx context.Context, a api.ACMEAccount) error {
	attempt, cancel := context.WithTimeout(ctx, i.jobTimeout)
	defer cancel()
	next, cause := replaceKey(attempt, a, api.HTTPSetup{})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if cause != nil {
		next.KeyChange = validate.SanitizeMessage("failed to replace the ACME account key: " + explain(cause))
		if next.KeyChange == a.KeyChange {
			return cause
		}
		i.cfg.Logger.Warn("failed to replace the ACME account key", "error", explain(cause))
	}
	err := i.commit(ctx, func(v *store.View) (api.Object, error) {
		cluster := *v.Cluster()
		stored := &cluster.HTTP.ACME
		if !bytes.Equal(stored.NextKey, a.NextKey) {
			return nil, errors.New("another request completed the key change")
		}
		stored.URL, stored.Key, stored.NextKey, stored.KeyChange = next.URL, next.Key, next.NextKey, next.KeyChange
		return &cluster, nil
	})
	if err == nil && cause == nil {
		i.cfg.Logger.Info("replaced the ACME account key", "result", next.KeyChange)
	}
	return errors.Join(cause, err)
}

// replaceKey makes NextKey the account's key (RFC 8555, section 7.3.5). If the CA cannot do that, replaceKey creates
// an account for NextKey and deactivates the previous account. Each step first asks the CA for its state, so a call
// continues an interrupted call. After a failure, the account is returned unchanged.
func replaceKey(ctx context.Context, a api.ACMEAccount, setup api.HTTPSetup) (api.ACMEAccount, error) {
	var s session
	if err := s.open(a); err != nil {
		return a, err
	}
	defer s.transport.CloseIdleConnections()
	key, err := parseKey(a.NextKey)
	if err != nil {
		return a, err
	}
	account, err := s.findAccount(ctx, key)
	if errors.Is(err, errDeactivated) { // the request comes from a backup, and another key change has followed it
		if _, current := s.findAccount(ctx, s.account.PrivateKey); isAccountLost(current) {
			a.Key, a.NextKey = a.NextKey, nil
			a.KeyChange = "the new key's account is deactivated: run `netctl http rotate-key` again"
			return a, nil
		}
	}
	if isAccountLost(err) {
		var changed bool
		if changed, err = s.rollOver(ctx, key); changed {
			account = s.account
		} else if err == nil {
			account, err = s.createAccount(ctx, key, a.Email, setup)
		}
	}
	result := "replaced the key of the account " + a.URL
	if err == nil && account.Location != a.URL {
		result, err = s.retire(ctx)
		result = "created the account " + account.Location + " with a new key. " + result
	}
	if err != nil {
		return a, err
	}
	a.URL, a.Key, a.NextKey, a.KeyChange = account.Location, a.NextKey, nil, validate.SanitizeMessage(result)
	return a, nil
}

// rollOver changes the account's key. It returns false without an error if the CA will never do that.
func (s *session) rollOver(ctx context.Context, key crypto.Signer) (changed bool, err error) {
	_, err = s.findAccount(ctx, s.account.PrivateKey)
	if isAccountLost(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if directory, err := s.client.GetDirectory(ctx); err != nil || directory.KeyChange == "" {
		return false, err
	}
	_, err = s.client.AccountKeyRollover(ctx, s.account, key)
	if err != nil && s.isPermanent(err) {
		return false, nil
	}
	return err == nil, err
}

// isPermanent reports whether repeating the failed request is pointless. step-ca rejects a key change with status 501.
func (s *session) isPermanent(err error) bool {
	problem, _ := errors.AsType[acme.Problem](err)
	return s.status == http.StatusNotImplemented ||
		s.status/100 == 4 && s.status != http.StatusTooManyRequests && problem.Type != acme.ProblemTypeBadNonce
}

// retire deactivates the session's account, whose authorizations would otherwise allow orders without a challenge. It
// returns a sentence about the account's state.
func (s *session) retire(ctx context.Context) (string, error) {
	const risk = "A thief who controls it can order certificates until its authorizations expire, so ask the CA " +
		"to deactivate it"
	previous := "The previous account " + s.account.Location
	_, err := s.findAccount(ctx, s.account.PrivateKey)
	if err == nil {
		request := s.account
		request.Status = acme.StatusDeactivated
		if _, err = s.client.UpdateAccount(ctx, request); err != nil && s.isPermanent(err) {
			return previous + " cannot be deactivated (" + explain(err) + "). " + risk, nil
		}
	}
	switch {
	case err == nil || errors.Is(err, errDeactivated):
		return previous + " is deactivated", nil
	case errors.Is(err, errUnknownKey):
		return previous + " was deleted or has another key. " + risk, nil
	}
	return "", err
}

// RotateInternalCA returns the settings after a step of the rotation. The first step creates the next root, which
// clients can install while the current root still signs. Repeating it keeps that root. The second step makes the
// next root sign, and discards the current root.
func RotateInternalCA(now time.Time, cluster *api.Cluster, finish bool) (api.HTTPSettings, error) {
	s := cluster.HTTP
	switch prepared := len(s.NextInternalCA.Chain) > 0; {
	case len(s.InternalCA.Chain) == 0:
		return s, ErrNoInternalCA
	case finish && !prepared:
		return s, api.Errorf(api.Conflict, "no rotation of the internal CA is in progress: start one with `netctl "+
			"http rotate-ca`, and install the new root on your clients")
	case finish:
		s.InternalCA, s.NextInternalCA = s.NextInternalCA, api.KeyPair{}
		s.InternalCARotations++
	case !prepared:
		s.NextInternalCA = newInternalCA(now, cluster.ID, s.InternalCARotations+1)
	}
	return s, nil
}

// ErrNoInternalCA is the error for a request that needs the internal CA before it exists.
var ErrNoInternalCA = api.Errorf(api.NotFound, "the internal CA does not exist yet: it is created for the first "+
	"service with the label %s=%s", labels.HTTPTLS, labels.TLSInternal)
